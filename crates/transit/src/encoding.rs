//! Texts of requests and answers: base64, PEM, and the version in front of ciphertexts, signatures and HMACs.

use backend::Error;
pub(crate) use backend::base64_input::{decode, decode_url};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::Zeroizing;

use crate::invalid;

const PREFIX: &str = "vault:v";

/// Decodes the context of a request; empty without one.
pub(crate) fn decode_context(text: Option<&str>) -> Result<Zeroizing<Vec<u8>>, Error> {
    decode(text.unwrap_or_default()).map_err(|_| Error::Invalid("failed to base64-decode context".into()))
}

/// `vault:v1:` and base64.
pub(crate) fn versioned(version: u32, bytes: &[u8]) -> String {
    let mut text = String::with_capacity(PREFIX.len() + 6 + bytes.len().div_ceil(3) * 4);
    text.push_str(PREFIX);
    text.push_str(&version.to_string());
    text.push(':');
    STANDARD.encode_string(bytes, &mut text);
    text
}

/// The version and the rest of a versioned text; `what` names it in errors: ciphertext, signature or HMAC. Version 0 is that of the first keys, 1.
pub(crate) fn split_version<'a>(text: &'a str, what: &str) -> Result<(u32, &'a str), Error> {
    let Some(text) = text.strip_prefix(PREFIX) else { return invalid(format!("invalid {what}: no prefix")) };
    let Some((version, rest)) = text.split_once(':') else { return invalid(format!("invalid {what}: wrong number of fields")) };
    let digits = version.bytes().all(|byte| byte.is_ascii_digit()) && !version.is_empty();
    match version.parse::<u32>() {
        Ok(version) if digits => Ok((version.max(1), rest)),
        // More digits than a number has.
        _ if digits => invalid(format!("invalid {what}: version is too new")),
        _ => invalid(format!("invalid {what}: version number could not be decoded")),
    }
}

/// PEM with a newline at its end.
pub(crate) fn pem_text(tag: &str, der: &[u8]) -> String {
    let line_ending = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(tag, der), line_ending)
}
