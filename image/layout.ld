/*
 * Groups the code that an idle sidecar rarely or never runs, apart from the code that it needs.
 *
 * Linux maps a program in blocks of 64 KiB, so unused functions between the used ones count towards the resident memory
 * of every sidecar. The patterns match mangled function names. A wrong pattern only costs memory.
 */
SECTIONS
{
  .text.not_in_sidecar : {
    *(.text.*dkron_ha3cli* .text.*dkron_ha..cli..* .text.*dkron_ha*controller* .text.*dkron_ha*injection* .text.*dkron_ha*install*)
    *(.text.*dkron_ha*pki* .text.*dkron_ha*webhook* .text.*dkron_ha*wrapper*)
    *(.text.*serde_saphyr* .text.*granit* .text.*serde_path_to_error* .text.*similar* .text.*json_patch*)
    *(.text.*rcgen* .text.*x509* .text.*asn1* .text.*clap_complete* .text.*_ZN2h2* .text.*h2..*)
    *(.text.*serde_json5value2de* .text.*serde_json..value..de* .text.*serde_json..value..Value*Deserializer*)
    *(.text.*k8s_openapi*Serialize* .text.*k8s_openapi*Debug* .text.*k8s_openapi*PartialEq* .text.*flate* .text.*miniz* .text.*prost*)
    *(.text.*regex* .text.*backtrace* .text.*gimli* .text.*addr2line* .text.*multi_thread*)
    *(.text.*serde*private*de* .text.*rustls*server* .text.*tls12* .text.*core..fmt..Debug*)
    *(.text.*jsonpath* .text.*pest* .text.*aho_corasick* .text.*annotate_snippets* .text.*nom..* .text.*data_encoding*)
    *(.text.*k8s_openapi*admissionregistration* .text.*k8s_openapi*networking* .text.*k8s_openapi*rbac* .text.*k8s_openapi*affinity*)
    *(.text.*clap_builder*help* .text.*clap_builder*usage* .text.*clap_builder*error* .text.*dkron_ha*manifest*)
    *(.text.*dkron_ha*job_backup*order* .text.*dkron_ha*job_backup*restore* .text.*dkron_ha*common*config*)
  }
}
INSERT AFTER .text;
