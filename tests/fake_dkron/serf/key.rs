//! Encrypts the exchange of member lists as memberlist does, with AES-GCM.

use std::io::{self, ErrorKind};

use aes_gcm::aead::consts::U12;
use aes_gcm::aead::{Aead, KeyInit, Payload};
use aes_gcm::aes::Aes192;
use aes_gcm::{Aes128Gcm, Aes256Gcm, AesGcm};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The type of an encrypted message.
pub const ENCRYPTED: u8 = 10;

const VERSION: u8 = 1;
const TAG_SIZE: usize = 16;

type Nonce = [u8; 12];

pub enum Key {
    Aes128(Box<Aes128Gcm>),
    Aes192(Box<AesGcm<Aes192, U12>>),
    Aes256(Box<Aes256Gcm>),
}

impl Key {
    pub fn from_base64(text: &str) -> Option<Self> {
        let key = STANDARD.decode(text.replace(['\r', '\n'], "")).ok()?;
        Some(match key.len() {
            16 => Self::Aes128(Box::new(KeyInit::new_from_slice(&key).ok()?)),
            24 => Self::Aes192(Box::new(KeyInit::new_from_slice(&key).ok()?)),
            _ => Self::Aes256(Box::new(KeyInit::new_from_slice(&key).ok()?)),
        })
    }

    /// Returns the message type, the length of the rest, the version, the nonce and the ciphertext.
    pub fn encrypt(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let nonce: Nonce = std::array::from_fn(|_| fastrand::u8(..));
        let length = u32::try_from(1 + nonce.len() + message.len() + TAG_SIZE).map_err(io::Error::other)?;
        let header = [&[ENCRYPTED], length.to_be_bytes().as_slice()].concat();
        let payload = Payload { msg: message, aad: &header };
        let ciphertext = match self {
            Self::Aes128(cipher) => cipher.encrypt(&nonce.into(), payload),
            Self::Aes192(cipher) => cipher.encrypt(&nonce.into(), payload),
            Self::Aes256(cipher) => cipher.encrypt(&nonce.into(), payload),
        };
        Ok([header.as_slice(), &[VERSION], &nonce, &ciphertext.map_err(|_| ErrorKind::InvalidData)?].concat())
    }

    pub fn decrypt(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let Some((header, [VERSION, rest @ ..])) = message.split_at_checked(5) else {
            return Err(ErrorKind::InvalidData.into());
        };
        let (nonce, ciphertext): (&Nonce, _) = rest.split_first_chunk().ok_or(ErrorKind::InvalidData)?;
        let payload = Payload { msg: ciphertext, aad: header };
        let plaintext = match self {
            Self::Aes128(cipher) => cipher.decrypt(&(*nonce).into(), payload),
            Self::Aes192(cipher) => cipher.decrypt(&(*nonce).into(), payload),
            Self::Aes256(cipher) => cipher.decrypt(&(*nonce).into(), payload),
        };
        plaintext.map_err(|_| ErrorKind::InvalidData.into())
    }
}
