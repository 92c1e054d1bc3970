//! Tests of the wire format. The conformance suite also tries it, with encryption, against real dkron.

use super::*;

/// The compressed member list of a dkron 4.1.2 server named `a-0` that knows only itself, in base64.
const RECORDED: &str = "\
    CYKkQWxnbwCjQnVm2gEgAA0MIqXkTRo3wko5eUOmzJwArKrMKSNnCp0wdMowKeMmmoAlh0gFIUNGDqk/AAAIWJXEzZgwctxgTPPGjQBSTcpc1A\
    bAy79DosiMGSU0hik5Zc7QdGPqDJs3YsKwOWWH4pylpWi4iOFChqmJcqqapCOnThlUcuCM+RKGpBxXMWTccAGDblcdNnDkJQXnjRw6pPLulfOG\
    TZlSZNYQdkPKSZg2ZUaFaQGDFBS/dJqJkFfKIsYyAEZZmcM0QAEBAgoQEGBIVZGqbugwoZIGcgBTrznSmcNNAABgwIMLH068uPHjyJMrX868uf\
    Pn0KNLn069uvXr2LNr3869u/NSs2uXCbBqoxk6OduIsQpJVRSzcvKEt83KM506c+Y7DCSZMoCA";

fn recorded() -> Vec<u8> {
    STANDARD.decode(RECORDED).expect("base64")
}

#[test]
fn reads_the_list_of_a_real_server() {
    let list = decode(recorded()).expect("a member list");
    let [member] = list.members.as_slice() else { panic!("{list:?}") };
    assert_eq!((member.name.as_str(), member.address), ("a-0", ([127, 0, 0, 2], 8946).into()));
    assert!(member.is_live_server());
    let passed_on = decode(encode(Some(member))).expect("a member list");
    assert_eq!(passed_on.members[0].encoded, member.encoded);
    assert!(decode(encode(None)).expect("an empty list").members.is_empty());
}

#[test]
fn a_departure_revives_the_member_first() {
    let member = decode(recorded()).expect("a member list").members.remove(0);
    let incarnation =
        |member: &Member| read_value::<GossipMember>(&mut &*member.encoded).expect("a member").incarnation;
    let list = decode(encode_departure(&member).expect("a message")).expect("a member list").members;
    assert_eq!(
        list.iter().map(|entry| entry.liveness).collect::<Vec<_>>(),
        [MemberLiveness::Alive, MemberLiveness::Left]
    );
    assert!(list.iter().all(|entry| entry.address == member.address && incarnation(entry) > incarnation(&member)));
}

#[test]
fn a_damaged_list_never_causes_a_panic() {
    let uncompressed = encode(decode(recorded()).expect("a member list").members.first());
    for message in [recorded(), uncompressed] {
        for index in 0..message.len() {
            assert!(decode(message[..index].to_vec()).is_err(), "cut off after {index} bytes");
            let mut changed = message.clone();
            changed[index] ^= 0xff;
            drop(decode(changed));
        }
    }
}

#[test]
fn refuses_a_list_that_expands_beyond_the_limit() {
    let expands_to = |size| {
        let compressed = weezl::encode::Encoder::new(BitOrder::Lsb, 8).encode(&vec![0; size]).expect("compressed");
        decompress(&compressed).is_ok()
    };
    assert!(expands_to(100_000));
    assert!(!expands_to(MAX_MESSAGE_SIZE + 100_000));
}

#[test]
fn only_the_same_key_decrypts_a_message() {
    for size in [16, 24, 32] {
        let key = |byte| Key::from_base64(&format!("{}\n", STANDARD.encode(vec![byte; size]))).expect("a key");
        let encrypted = key(1).encrypt(b"members").expect("encrypted");
        assert_eq!(key(1).decrypt(&encrypted).expect("decrypted"), b"members");
        assert!(key(2).decrypt(&encrypted).is_err());
        assert!((0..encrypted.len()).all(|length| key(1).decrypt(&encrypted[..length]).is_err()));
    }
}
