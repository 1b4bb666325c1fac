#!/usr/bin/env python3
"""Turns the vectors of Wycheproof (https://github.com/C2SP/wycheproof, Apache-2.0) into requests to the transit engine.

usage: wycheproof.py FOLDER [--all] > wycheproof.jsonl     FOLDER has the JSON files; needs the package `cryptography`

Each line has a key, and cases for it: steps to do in order, and the fields that the last answer must have. `"want": null` means that the case must
be refused. Without --all, a few cases of each file are taken. ML-KEM and ECDH only give a shared secret: what is encrypted with it is computed here.
"""

import base64
import json
import sys
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

HASHES = {f"sha{bits}": f"sha2-{bits}" for bits in (224, 256, 384, 512)} | {f"sha3_{bits}": f"sha3-{bits}" for bits in (224, 256, 384, 512)}
CURVES = {256: ("sha256", ec.SECP256R1), 384: ("sha384", ec.SECP384R1), 521: ("sha512", ec.SECP521R1)}
ML_KEM_LABEL = b"conclave transit ml-kem aes256-gcm v1"
VALID = {"valid": True}


def b64(text):
    return base64.b64encode(bytes.fromhex(text)).decode()


def versioned(text):
    return "vault:v1:" + b64(text)


def pem(der):
    text = b64(der)
    return "\n".join(["-----BEGIN PUBLIC KEY-----", *(text[at : at + 64] for at in range(0, len(text), 64)), "-----END PUBLIC KEY-----\n"])


def encrypted(secret, info):
    """Nonce, "abc" and tag, by the key that follows from a shared secret."""
    key = HKDF(hashes.SHA256(), 32, None, info).derive(bytes.fromhex(secret))
    return (bytes(12) + AESGCM(key).encrypt(bytes(12), b"abc", None)).hex()


def tests(name):
    for group in json.loads((Path(sys.argv[1]) / f"{name}_test.json").read_text())["testGroups"]:
        yield from ((group, test) for test in group["tests"] if test["result"] != "acceptable")


def aead(name, kind, key_bits, nonce_bits):
    for group, test in tests(name):
        if (group["keySize"], group["ivSize"], group["tagSize"]) == (key_bits, nonce_bits, 128):
            body = {"ciphertext": versioned(test["iv"] + test["ct"] + test["tag"]), "associated_data": b64(test["aad"])}
            yield test, {"type": kind, "key": test["key"]}, [["decrypt/KEY", body]], {"plaintext": b64(test["msg"])}


def mac(name, kind, field, path, is_taken):
    for group, test in tests(name):
        if is_taken(group):
            body = {"input": b64(test["msg"]), field: versioned(test["tag"])}
            yield test, {"type": kind, "key": test["key"]}, [[path, body]], VALID


def signature(name, key, options):
    for group, test in tests(name):
        body = {"input": b64(test["msg"]), "signature": versioned(test["sig"]), **options}
        if options.get("marshaling_algorithm") == "jws":
            body["signature"] = "vault:v1:" + base64.urlsafe_b64encode(bytes.fromhex(test["sig"])).decode().rstrip("=")
        if "sLen" in group:
            body["salt_length"] = str(group["sLen"])
        if test.get("ctx"):
            body["signature_context"] = b64(test["ctx"])
        yield test, {**key, "public_key": pem(group["publicKeyDer"])}, [["verify/KEY", body]], VALID


def oaep(name, bits):
    for group, test in tests(name):
        if not test["label"]:
            key = {"type": f"rsa-{bits}", "key": group["privateKeyPkcs8"]}
            yield test, key, [["decrypt/KEY", {"ciphertext": versioned(test["ct"])}]], {"plaintext": b64(test["msg"])}


def ecdh(name, bits):
    for _, test in tests(name):
        own = ec.derive_private_key(int(test["private"], 16), CURVES[bits][1]())
        der = own.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        steps = [["derive-key/NEW", {"base_key_name": "KEY", "peer_public_key": pem(test["public"])}]]
        if test["result"] == "valid":
            steps.append(["decrypt/NEW", {"ciphertext": versioned(encrypted(test["shared"], b""))}])
        yield test, {"type": f"ecdsa-p{bits}", "key": der.hex()}, steps, {"plaintext": b64(b"abc".hex())}


def ml_kem(name, parameter_set):
    for _, test in tests(name):
        body = {"ciphertext": versioned(test["c"] + encrypted(test.get("K") or "00" * 32, ML_KEM_LABEL))}
        key = {"type": "ml-kem", "parameter_set": parameter_set, "key": test["dk"]}
        yield test, key, [["decrypt/KEY", body]], {"plaintext": b64(b"abc".hex())}


def files():
    """The name of each file, how it is read, and the arguments for that."""
    for bits in (128, 256):
        yield "aes_gcm", aead, f"aes{bits}-gcm96", bits, 96
    yield "chacha20_poly1305", aead, "chacha20-poly1305", 256, 96
    yield "xchacha20_poly1305", aead, "xchacha20-poly1305", 256, 192
    for bits in (128, 192, 256):
        yield "aes_cmac", mac, f"aes{bits}-cmac", "cmac", "verify/KEY", lambda group, bits=bits: (group["keySize"], group["tagSize"]) == (bits, 128)
    for name, ours in HASHES.items():
        whole = lambda group, bits=int(name[-3:]): group["keySize"] >= 256 and group["tagSize"] == bits
        yield f"hmac_{name}", mac, "hmac", "hmac", f"verify/KEY/{ours}", whole
    yield "ed25519", signature, {"type": "ed25519"}, {}
    for bits, (name, _) in CURVES.items():
        for suffix, marshaling in (("", "asn1"), ("_p1363", "jws")):
            options = {"hash_algorithm": HASHES[name], "marshaling_algorithm": marshaling}
            yield f"ecdsa_secp{bits}r1_{name}{suffix}", signature, {"type": f"ecdsa-p{bits}"}, options
        yield f"ecdh_secp{bits}r1", ecdh, bits
    for bits in (2048, 3072, 4096):
        yield f"rsa_signature_{bits}_sha256", signature, {"type": f"rsa-{bits}"}, {"signature_algorithm": "pkcs1v15"}
        yield f"rsa_pss_{bits}_sha256_mgf1_32", signature, {"type": f"rsa-{bits}"}, {"signature_algorithm": "pss"}
        yield f"rsa_oaep_{bits}_sha256_mgf1sha256", oaep, bits
    for parameter_set in ("44", "65", "87"):
        yield f"mldsa_{parameter_set}_verify", signature, {"type": "ml-dsa", "parameter_set": parameter_set}, {}
    for parameter_set in ("512", "768", "1024"):
        yield f"mlkem_{parameter_set}_semi_expanded_decaps", ml_kem, parameter_set


def chosen(name, cases):
    """Spread over the file: two valid cases and four invalid ones, but one of each where they are large."""
    for result, count in (("valid", 2), ("invalid", 4)):
        some = [case for case in cases if case[0]["result"] == result]
        count = 1 if name.startswith("ml") else count
        yield from some[:: max(1, len(some) // count)][:count]


for name, read, *arguments in files():
    cases = list(read(name, *arguments))
    assert any(test["result"] == "valid" for test, *_ in cases), name
    by_key = {}
    for test, key, steps, want in cases if "--all" in sys.argv else chosen(name, cases):
        case = {"id": test["tcId"], "steps": steps, "want": want if test["result"] == "valid" else None}
        by_key.setdefault(json.dumps(key), []).append(case)
    for key, cases in by_key.items():
        print(json.dumps({"file": name, "import": json.loads(key), "cases": cases}, separators=(",", ":")))
