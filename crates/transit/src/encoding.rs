//! Texts of requests and answers: base64, PEM, and the version in front of ciphertexts, signatures and HMACs.

use backend::Error;
use std::borrow::Cow;

use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{DecodeError, Engine as _, engine::DecodePaddingMode};
use crypto::Zeroizing;

use crate::invalid;

const PREFIX: &str = "vault:v";

/// As Go's decoder, which the peers have: the last bits may be anything.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
const DECODER: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_DECODER: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT.with_decode_padding_mode(DecodePaddingMode::RequireNone));

/// Line breaks, which command-line tools add, mean nothing.
fn without_breaks(text: &str) -> Cow<'_, str> {
    // Bytes are compared, which is much faster than characters.
    let has_breaks = b"\r\n".iter().any(|byte| text.as_bytes().contains(byte));
    if has_breaks { Cow::Owned(text.replace(['\r', '\n'], "")) } else { Cow::Borrowed(text) }
}

/// Decodes base64. An error says where it is wrong, and nothing of the content.
pub(crate) fn decode(text: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    if text.is_empty() {
        // As most contexts and associated data are.
        return Ok(Zeroizing::default());
    }
    // Few texts have line breaks.
    let decoded = DECODER.decode(text).or_else(|_| DECODER.decode(&*without_breaks(text))).map(Zeroizing::new);
    decoded.map_err(|error| {
        let at = match error {
            DecodeError::InvalidByte(at, _) | DecodeError::InvalidLastSymbol(at, _) => at,
            DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => text.len(),
        };
        Error::Invalid(format!("illegal base64 data at input byte {at}"))
    })
}

/// Decodes base64 for URLs, without padding.
pub(crate) fn decode_url(text: &str) -> Option<Vec<u8>> {
    URL_DECODER.decode(&*without_breaks(text)).ok()
}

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
