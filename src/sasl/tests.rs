//! Tests of the mechanisms: RFC 7677's example, the deviations that are accepted, and tokens of a local issuer.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::{Value, json};

use super::oauth::{TokenError, Validator};
use super::scram::{self, Client, ClientFirst};
use super::*;
use crate::config::security::{KeySource, OAuthSettings};
use crate::types::acl::ScramHash::{self, Sha256};

#[test]
fn scram_follows_the_example_of_rfc_7677() {
    let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let credential = scram::credential(Sha256, &scram::salted_password(Sha256, b"pencil", &salt, 4096), &salt, 4096);
    let client = Client::new(Sha256, "user", "rOprNGfwEbeRWgbNEkqO".into());
    let first = ClientFirst::parse(client.first().as_bytes()).unwrap();
    let challenge = first.challenge(Sha256, credential, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let (last, expected) = client.answer(challenge.message.as_bytes(), b"pencil").unwrap();
    assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), "{last}");
    assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(challenge.verify(last.as_bytes()), Ok(expected));
}

#[test]
fn scram_accepts_the_right_password_with_exactly_two_forms_of_nonce() {
    for hash in ScramHash::ALL.iter().copied() {
        let client = Client::new(hash, "a=b,c", "CLIENT".into());
        let logs_in = |credential, password: &str, nonce| {
            let challenge =
                ClientFirst::parse(client.first().as_bytes()).unwrap().challenge(hash, credential, "SERVER");
            assert_eq!(challenge.first.user, "a=b,c");
            let (last, _) = client.answer_with(challenge.message.as_bytes(), password.as_bytes(), nonce).unwrap();
            challenge.verify(last.as_bytes()).is_ok()
        };
        let stored = scram::new_credential(hash, "pä ss".as_bytes());
        let nonces = ["CLIENTSERVER", "CLIENTCLIENTSERVER", "xCLIENTSERVER", "CLIENTSERVERx", "CLIENT", "SERVER"];
        let results = nonces.map(|nonce| logs_in(stored.clone(), "pä ss", nonce));
        assert_eq!(results, [true, true, false, false, false, false]);
        assert!(!logs_in(stored.clone(), "other", nonces[0]) && !logs_in(scram::decoy(hash, "", "x"), "", nonces[0]));
        let credentials = [(hash, stored)].into();
        assert!(scram::is_password(Some(&credentials), "pä ss".as_bytes()));
        assert!(!scram::is_password(Some(&credentials), b"") && !scram::is_password(None, b""));
    }
}

#[test]
fn sasl_refuses_an_authorization_id_of_another_user() {
    assert_eq!(parse_plain(b"ann\0ann\0pw").unwrap().0, "ann");
    assert_eq!(parse_plain(b"admin\0ann\0pw").unwrap_err(), OTHER_IDENTITY);
    assert!(ClientFirst::parse(b"n,a=ann,n=ann,r=x").is_ok());
    for refused in ["n,a=admin,n=ann,r=x", "p=tls-unique,,n=ann,r=x", "n,,n=a=b,r=x", "n,,n=ann,r=x,tokenauth=true"] {
        assert!(ClientFirst::parse(refused.as_bytes()).is_err(), "{refused}");
    }
}

/// A signing key with its id.
struct Signer(&'static str, EncodingKey);

impl Signer {
    fn new(id: &'static str) -> Self {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self(id, EncodingKey::from_ec_der(&key.serialize_der()))
    }

    fn key_set(&self) -> Value {
        let mut key = Jwk::from_encoding_key(&self.1, Algorithm::ES256).unwrap();
        key.common.key_id = Some(self.0.into());
        json!({ "keys": [{ "kty": "unknown" }, { "kty": "oct", "kid": "shared", "k": "c2VjcmV0" }, key] })
    }

    /// Returns a client's message with a valid token, but for `changes`. A null removes the claim.
    fn message(&self, changes: &Value) -> Vec<u8> {
        let exp = jsonwebtoken::get_current_timestamp() + 600;
        let mut claims = json!({ "iss": "issuer", "aud": ["other", "katomic"], "exp": exp, "user": { "name": "ann" } });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let algorithm = if self.0 == "shared" { Algorithm::HS256 } else { Algorithm::ES256 };
        let header = Header { kid: Some(self.0.into()), ..Header::new(algorithm) };
        format!("n,,\x01auth=Bearer {}\x01\x01", jsonwebtoken::encode(&header, &claims, &self.1).unwrap()).into()
    }
}

fn validator(keys: KeySource, issuer: Option<&str>) -> Arc<Validator> {
    let settings = OAuthSettings {
        keys,
        truststore: None,
        refresh: Duration::from_nanos(1),
        issuer: issuer.map(str::to_owned),
        audiences: vec!["katomic".into()],
        claim: "user.name".into(),
        mapping: Default::default(),
        clock_skew_seconds: 30,
    };
    Arc::new(Validator::new(settings).unwrap())
}

#[tokio::test]
async fn an_oauth_token_needs_a_valid_signature_expiry_issuer_and_audience() {
    let (signer, file) = (Signer::new("one"), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, signer.key_set().to_string()).unwrap();
    let validator = validator(KeySource::File(file.path().into()), Some("issuer"));
    let good = signer.message(&json!({}));
    let accepted = validator.validate(&good).await.unwrap();
    assert!(accepted.user == "ann" && (600..=630).contains(&accepted.lifetime.as_secs()), "{accepted:?}");
    let changed = [
        json!({ "exp": null }),
        json!({ "iss": null }),
        json!({ "aud": null }),
        json!({ "user": null }),
        json!({ "exp": 1 }),
        json!({ "exp": "never" }),
        json!({ "iss": "other" }),
        json!({ "iss": 5 }),
        json!({ "aud": "other" }),
        json!({ "aud": 5 }),
        json!({ "nbf": u32::MAX }),
    ];
    let mut bad: Vec<_> = changed.iter().map(|changes| signer.message(changes)).collect();
    bad.push(Signer::new("one").message(&json!({})));
    bad.push(Signer("shared", EncodingKey::from_secret(b"secret").unwrap()).message(&json!({})));
    bad.push([b"n,a=admin", &good[2..]].concat());
    let payload = String::from_utf8_lossy(&good).split('.').nth(1).unwrap().to_owned();
    bad.push(format!("n,,\x01auth=Bearer eyJhbGciOiJub25lIn0.{payload}.\x01\x01").into());
    for (at, message) in bad.iter().enumerate() {
        assert!(matches!(validator.validate(message).await, Err(TokenError::Invalid(_))), "case {at}");
    }
}

#[tokio::test]
async fn jwks_keys_are_fetched_on_demand_and_stay_cached_while_the_issuer_is_down() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, old, new) = (format!("http://{}", listener.local_addr().unwrap()), Signer::new("a"), Signer::new("b"));
    let discovery = json!({ "issuer": "issuer", "jwks_uri": format!("{url}/keys") });
    let documents = [json!("starting"), discovery.clone(), old.key_set(), discovery, new.key_set()];
    let issuer = std::thread::spawn(move || {
        for document in documents {
            let mut stream = listener.accept().unwrap().0;
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{document}").unwrap();
        }
    });
    let validator = validator(KeySource::Discovery(url), None);
    let (old, new) = (old.message(&json!({})), new.message(&json!({})));
    assert_eq!(validator.validate(&old).await, Err(TokenError::NoKeys));
    assert!(validator.validate(&old).await.is_ok() && validator.validate(&new).await.is_ok());
    issuer.join().unwrap();
    assert!(validator.validate(&new).await.is_ok() && validator.validate(&old).await.is_err());
}

#[tokio::test]
async fn an_es512_key_behind_a_redirect_verifies_tokens() {
    use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let [key, other] = [(); 2].map(|()| EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap());
    let (x, y) = key.public_key().as_ref()[1..].split_at(66);
    let keys = json!({ "keys": [{ "kty": "EC", "crv": "P-521", "x": encode(x), "y": encode(y) }] });
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let validator = validator(KeySource::Url(format!("http://{}", listener.local_addr().unwrap())), Some("issuer"));
    std::thread::spawn(move || {
        for (head, body) in
            [("302 Found\r\nLocation: /keys\r\nContent-Length: 0", String::new()), ("200 OK", keys.to_string())]
        {
            let mut stream = listener.accept().unwrap().0;
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            stream.write_all(format!("HTTP/1.1 {head}\r\nConnection: close\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    for (key, algorithm, exp, is_valid) in [
        (&key, "ES512", u32::MAX, true),
        (&other, "ES512", u32::MAX, false),
        (&key, "ES512", 1, false),
        (&key, "HS256", u32::MAX, false),
    ] {
        let claims = json!({ "iss": "issuer", "aud": "katomic", "exp": exp, "user": { "name": "ann" } });
        let signed = [json!({ "alg": algorithm }), claims].map(|part| encode(part.to_string().as_bytes())).join(".");
        let signature = key.sign(&aws_lc_rs::rand::SystemRandom::new(), signed.as_bytes()).unwrap();
        let message = format!("n,,\x01auth=Bearer {signed}.{}\x01\x01", encode(signature.as_ref()));
        assert_eq!(validator.validate(message.as_bytes()).await.is_ok(), is_valid, "{algorithm} {exp}");
    }
}

#[tokio::test]
async fn published_keys_may_have_a_sign_byte_any_base64_and_a_shared_id() {
    use aws_lc_rs::signature::{self as algorithms, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
    use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
    let (random, file) = (aws_lc_rs::rand::SystemRandom::new(), tempfile::NamedTempFile::new().unwrap());
    let (rsa, ed) =
        (RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap(), Ed25519KeyPair::generate().unwrap());
    let [p256, p384] = [&algorithms::ECDSA_P256_SHA256_FIXED_SIGNING, &algorithms::ECDSA_P384_SHA384_FIXED_SIGNING]
        .map(|curve| EcdsaKeyPair::generate(curve).unwrap());
    let sign = |algorithm: &str, text: &[u8]| match algorithm {
        "ES256" => p256.sign(&random, text).unwrap().as_ref().to_vec(),
        "ES384" => p384.sign(&random, text).unwrap().as_ref().to_vec(),
        "EdDSA" => ed.sign(text).as_ref().to_vec(),
        _ => {
            let mut signature = vec![0; 256];
            rsa.sign(&algorithms::RSA_PKCS1_SHA256, &random, text, &mut signature).unwrap();
            signature
        }
    };
    // In DER, the modulus follows two headers and its sign byte.
    let modulus = &rsa.public_key().as_ref()[9..][..256];
    for (zeros, alphabet) in [(0, URL_SAFE_NO_PAD), (1, URL_SAFE_NO_PAD), (0, URL_SAFE), (1, BASE64)] {
        let number = |bytes: &[u8]| alphabet.encode([&vec![0; zeros][..], bytes].concat());
        let of_curve = |name: &str, key: &EcdsaKeyPair| {
            let point = &key.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            json!({ "kty": "EC", "crv": name, "x": number(x), "y": number(y) })
        };
        let keys = json!({ "keys": [
            { "kty": "RSA", "n": number(&[0xff; 256]), "e": "AQAB" },
            { "kty": "RSA", "n": number(modulus), "e": number(&[1, 0, 1]) },
            { "kty": "OKP", "crv": "Ed25519", "x": alphabet.encode(ed.public_key()) },
            of_curve("P-256", &p256),
            of_curve("P-384", &p384),
        ] });
        std::fs::write(&file, keys.to_string()).unwrap();
        let validator = validator(KeySource::File(file.path().into()), None);
        for algorithm in ["RS256", "ES256", "ES384", "EdDSA"] {
            let claims = json!({ "aud": "katomic", "exp": u32::MAX, "user": { "name": "ann" } });
            let text = [json!({ "alg": algorithm }), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
            for signed in [text.as_str(), "another text"] {
                let signature = URL_SAFE_NO_PAD.encode(sign(algorithm, signed.as_bytes()));
                let result =
                    validator.validate(format!("n,,\x01auth=Bearer {text}.{signature}\x01\x01").as_bytes()).await;
                assert_eq!(result.is_ok(), signed == text, "{algorithm}: {result:?} {keys}");
            }
        }
    }
}
