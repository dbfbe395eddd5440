//! Walks the login's state machine with any order of requests, and with damaged tokens.

use proptest::prelude::*;

use super::*;
use crate::api::APIS;
use crate::state::security::User;
use crate::testing::fuzz::{cases, held_by};

const HASH: ScramHash = ScramHash::Sha256;

/// Ann and Bob, whose passwords are their names. One iteration keeps PLAIN fast.
fn security() -> Arc<Security> {
    let user = |name: &str| {
        let salted = scram::salted_password(HASH, name.as_bytes(), b"salt", 1);
        let credentials = [(HASH, scram::credential(HASH, &salted, b"salt", 1))].into();
        (name.to_owned(), User { created: LogIndex(1), credentials })
    };
    Arc::new(Security { users: ["ann", "bob"].into_iter().map(user).collect(), ..Security::default() })
}

struct Connection {
    login: Login,
    security: Arc<Security>,
    is_current: bool,
    runtime: tokio::runtime::Runtime,
}

impl Connection {
    fn new(session: Option<Duration>) -> Self {
        let settings = SaslSettings {
            mechanisms: vec![Mechanism::Plain, Mechanism::Scram(HASH)],
            session,
            ..SaslSettings::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let login = Login::new(Arc::new(Authenticator::new(settings, false).unwrap()));
        Self { login, security: security(), is_current: true, runtime }
    }

    fn handshake(&self, mechanism: &str, is_raw: bool) -> bool {
        self.login.admit(ApiKey::SaslHandshake, &self.security).is_ok()
            && self.login.choose(mechanism, is_raw, false).is_ok()
    }

    fn begin(&self, token: &[u8]) -> Option<impl Future<Output = Progress> + use<>> {
        if !self.login.expects_raw_token() {
            self.login.admit(ApiKey::SaslAuthenticate, &self.security).ok()?;
        }
        let known = Directory { security: self.security.clone(), is_current: self.is_current, seed: "c".into() };
        self.login.token(Bytes::copy_from_slice(token), known, "/::1".into())
    }

    fn send(&self, token: &[u8]) -> Option<Progress> {
        Some(self.runtime.block_on(self.begin(token)?))
    }

    fn log_in(&self, user: &str, password: &str) -> Option<Progress> {
        self.handshake("PLAIN", false).then(|| self.send(format!("\0{user}\0{password}").as_bytes()))?
    }

    fn ended(&self, is_idle: bool) -> Option<&'static str> {
        let Fault::Login(_, why) = self.login.ended(&self.security, is_idle)? else { panic!("no fault of a login") };
        Some(why)
    }

    fn principal(&self) -> Option<String> {
        Some(self.login.admit(ApiKey::Produce, &self.security).ok()??.to_string())
    }
}

#[derive(Clone, Debug)]
enum Event {
    Request(usize),
    Handshake(&'static str, bool),
    /// A token, and whether the client waits for its response.
    Token(&'static str, bool),
}

fn event() -> impl Strategy<Value = Event> {
    let tokens = ["\0ann\0ann", "\0bob\0bob", "\0ann\0bob", "bob\0ann\0ann", "n,,n=ann,r=x", "c=biws,r=x,p=AAAA", ""];
    let mechanisms = proptest::sample::select(vec!["PLAIN", "PLAIN", "SCRAM-SHA-256", "OAUTHBEARER"]);
    prop_oneof![
        (0..APIS.len()).prop_map(Event::Request),
        (mechanisms, proptest::bool::weighted(0.2)).prop_map(|(name, is_raw)| Event::Handshake(name, is_raw)),
        (proptest::sample::select(tokens.to_vec()), proptest::bool::weighted(0.8))
            .prop_map(|(token, waits)| Event::Token(token, waits)),
    ]
}

proptest! {
    #![proptest_config(cases(5_000))]

    #[test]
    fn no_order_of_requests_gets_past_the_login(events in proptest::collection::vec(event(), 1..10)) {
        let connection = Connection::new(None);
        let (mut proved, mut chose_plain, mut pending) = (None, false, Vec::new());
        for event in events {
            match event {
                Event::Handshake(name, is_raw) => chose_plain = connection.handshake(name, is_raw) && name == "PLAIN",
                Event::Token(token, false) => pending.extend(connection.begin(token.as_bytes())),
                Event::Token(token, true) => {
                    connection.send(token.as_bytes());
                    let user = [("\0ann\0ann", "User:ann"), ("\0bob\0bob", "User:bob")].into_iter();
                    let user = user.filter(|_| chose_plain).find(|(right, _)| *right == token);
                    proved = proved.or(user.map(|(_, principal)| principal));
                }
                Event::Request(row) => {
                    let key = APIS[row].key;
                    let Ok(principal) = connection.login.admit(key, &connection.security) else { continue };
                    if !matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
                        prop_assert!(proved.is_some() && principal.as_deref() == proved && pending.is_empty());
                    }
                }
            }
        }
    }

    #[test]
    fn hostile_tokens_log_nobody_in(
        is_final in any::<bool>(),
        edits in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>(), any::<bool>()), 0..4),
    ) {
        let connection = Connection::new(None);
        prop_assert!(connection.handshake(HASH.name(), false));
        let mut token = b"n,a=ann,n=ann,r=x,ext=1".to_vec();
        if is_final {
            let Some(Progress::Reply(challenge, _)) = connection.send(&token) else { panic!("it is valid") };
            let nonce = String::from_utf8_lossy(&challenge).split(',').next().unwrap().to_owned();
            token = format!("c=bixhPWFubiw=,{nonce},p={}=", "A".repeat(43)).into();
        }
        for (at, byte, inserts) in edits {
            let at = at.index(token.len());
            if inserts { token.insert(at, byte) } else { token[at] = byte }
        }
        let (_, held) = held_by(|| connection.send(&token));
        prop_assert!(connection.principal().is_none() && held < 1 << 20, "{held} bytes");
    }
}

#[test]
fn reauthentication_cannot_change_the_user_or_the_sasl_mechanism() {
    let logged_in = || {
        let connection = Connection::new(Some(Duration::from_secs(60)));
        assert_eq!(connection.log_in("ann", "ann"), Some(Progress::Reply(Bytes::new(), Some(Duration::from_secs(60)))));
        connection
    };
    let [same, other, scram] = [(); 3].map(|()| logged_in());
    assert!(same.log_in("ann", "ann").is_some() && same.principal().as_deref() == Some("User:ann"));
    assert_eq!((other.log_in("bob", "bob"), other.principal()), (Some(Progress::Refused), None));
    assert!(!scram.handshake(HASH.name(), false) && scram.principal().is_none());
}

#[test]
fn a_sasl_session_ends_when_it_expires_or_its_user_is_deleted() {
    let expired = Connection::new(Some(Duration::ZERO));
    assert!(expired.log_in("ann", "ann").is_some() && expired.log_in("ann", "ann").is_some(), "it may be renewed");
    let ended = |is_idle| expired.ended(is_idle);
    assert_eq!((ended(false), ended(true), expired.principal()), (None, Some("the login has expired"), None));

    let mut replaced = Connection::new(None);
    assert!(replaced.log_in("ann", "ann").is_some() && replaced.principal().is_some());
    Arc::make_mut(&mut replaced.security).users["ann"].created = LogIndex(9);
    assert_eq!(replaced.ended(false), Some("the user was deleted"));
    assert_eq!(replaced.principal(), None);
}

#[test]
fn a_renewal_outlasts_the_expiry_by_a_bounded_time_and_admits_no_other_request() {
    let renewing = Connection::new(Some(Duration::ZERO));
    assert!(renewing.log_in("ann", "ann").is_some() && renewing.handshake("PLAIN", false));
    let ended = || renewing.ended(true);
    assert_eq!(ended(), None);
    renewing.login.state.lock().session.as_mut().unwrap().ends = Some(Instant::now() - RENEWAL_GRACE);
    assert_eq!(ended(), Some("the login has expired"));

    let impatient = Connection::new(Some(Duration::ZERO));
    assert!(impatient.log_in("ann", "ann").is_some() && impatient.handshake("PLAIN", false));
    assert_eq!(impatient.principal(), None);
    assert_eq!(impatient.ended(true), Some("the login failed"));
}

#[test]
fn a_lagging_node_leaves_the_login_of_an_unknown_user_undecided() {
    assert_eq!(Connection::new(None).log_in("eve", "eve"), Some(Progress::Refused));
    let behind = Connection { is_current: false, ..Connection::new(None) };
    assert_eq!((behind.log_in("eve", "eve"), behind.principal()), (Some(Progress::Unknown), None));
}

#[test]
fn a_lagging_node_does_not_accept_even_a_valid_login() {
    let behind = Connection { is_current: false, ..Connection::new(None) };
    assert_eq!((behind.log_in("ann", "ann"), behind.principal()), (Some(Progress::Unknown), None));
}
