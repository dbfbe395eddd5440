//! Tests of the settings. compat-tests/relay/test_relay_psql.py compares them with psql.

use std::os::unix::fs::PermissionsExt;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::testing::fuzz;

/// Reads a connection string with variables, which are written as `NAME=VALUE;…`.
fn read(text: &str, variables: &str) -> Result<Settings, String> {
    let all = format!("{variables};HOME=/nonexistent;USER=app");
    let variable = |name: &str| all.split(';').find_map(|it| it.strip_prefix(name)?.strip_prefix('=').map(Into::into));
    Settings::read(Some(text), None, variable)
}

fn hosts(text: &str, variables: &str) -> Vec<String> {
    read(text, variables).unwrap().hosts.iter().map(|it| format!("{}:{}", it.name, it.port)).collect()
}

fn password_of(settings: &Settings) -> Option<String> {
    settings.password.get(["::1", "5432", "shop", "a:b"]).ok().map(|it| String::from_utf8(it.to_vec()).unwrap())
}

#[test]
fn the_string_takes_precedence_over_the_variables() {
    assert_eq!(hosts("", "PGHOST=a, b;PGPORT=1,2"), ["a:1", "b:2"]);
    assert_eq!(hosts("postgres://[::1]:7,b,:9/d\n", "PGHOST=a;PGPORT=1"), ["::1:7", "b:5432", ":9"]);
    assert_eq!(hosts("postgres://u@/d?host=%2Frun", "PGPORT=1"), ["/run:1"]);
    assert_eq!(hosts("host=''", "PGHOST=a"), [":5432"]);
    let given = read("postgres://u%40x:p%2Fq+#?@h/my%20db?sslrootcert=/a+b.pem&sslmode=verify-ca", "PGUSER=v").unwrap();
    assert_eq!((&*given.user, &*password_of(&given).unwrap(), &*given.database), ("u@x", "p/q+#?", "my db"));
    assert_eq!(given.tls.authorities, Some("/a+b.pem".into()));
}

#[test]
fn the_applications_name_has_two_fallbacks() {
    let name = |text, variables| read(text, variables).unwrap().application;
    assert_eq!(name("", ""), RELAY_SOFTWARE);
    assert_eq!(name("fallback_application_name=a", ""), "a");
    assert_eq!(name("fallback_application_name=a", "PGAPPNAME=b"), "b");
}

#[test]
fn a_refusal_names_the_parameter() {
    for (text, variables, name) in [
        ("postgres://u:p@h/d?sslmode=require&pgbouncer=true", "", "pgbouncer"),
        ("password=p host=h schema=public", "", "schema"),
        ("scram_client_key=a", "", "scram_client_key"),
        ("", "PGGSSENCMODE=require", "PGGSSENCMODE"),
        ("", "PGCHANNELBINDING=", "PGCHANNELBINDING"),
    ] {
        assert!(read(text, variables).err().is_some_and(|error| error.contains(name)), "{name}");
    }
}

#[test]
fn a_password_that_has_spilled_into_another_part_is_refused_and_not_shown() {
    for text in [
        "mysql://u:secret@h/d",
        "jdbc:postgresql://u:secret@h/d?ssl=true",
        "postgres://u:secret@h:99999/d",
        "postgres://u:1/secret@h/d",
        "postgres://u:1/?secret=@h/d",
        "postgres://u:a@secret@h/d",
        "postgres://h?password=a@secret",
        "postgres://h/d?password=a&secret=b",
        "password=a secret=b",
        "user= password=secret",
        "options= password=secret",
        "Host=h;Password=secret",
        "host=h;Password=secret",
        "dbname=postgres://u:secret@h/d",
    ] {
        assert!(read(text, "").err().is_some_and(|error| !error.contains("secret")), "{text}");
    }
}

#[test]
fn password_files_are_read_at_each_login() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    let plain = Settings::read(Some("user=u password=other"), Some(file.path().into()), |_| None).unwrap();
    for (text, password) in [("a", Some("a")), ("\u{feff} b \r\n", Some(" b ")), ("c\n\n", Some("c")), ("\n", None)] {
        write(text);
        assert_eq!(password_of(&plain).as_deref(), password);
    }
    let table = read("", &format!("PGPASSFILE={}", file.path().display())).unwrap();
    for (text, password) in [
        ("\u{feff}*:*:*:*:a\r\n", Some("a")),
        ("\\*:*:*:*:a\n*:543:*:*:b\n*:*:*:*", None),
        ("::1:5432:shop:a\\:b:c\\:\\\\:comment\n*:*:*:*:d", Some("c:\\")),
        ("\\:\\:1:*:*:*:e", Some("e")),
    ] {
        write(text);
        assert_eq!(password_of(&table).as_deref(), password, "{text}");
    }
    file.as_file().set_permissions(PermissionsExt::from_mode(0o640)).unwrap();
    assert_eq!(password_of(&table), None);
}

proptest! {
    #![proptest_config(fuzz::cases(500))]

    #[test]
    fn every_password_survives_each_way_of_writing_it(password in "[ -~\t\u{a0}ü]{1,12}") {
        let escaped = |special: &str| {
            let escape = |it| special.contains(it).then_some('\\').into_iter().chain([it]);
            String::from_iter(password.chars().flat_map(escape))
        };
        let encoded = utf8_percent_encode(&password, NON_ALPHANUMERIC);
        for text in [
            format!("postgres://u:{encoded}@h/d"),
            format!("postgresql:///d?password={encoded}&user=u"),
            format!("password = '{}'user=u", escaped("'\\")),
            format!("user=u\tpassword={}", escaped("'\\ \t")),
        ] {
            prop_assert_eq!(password_of(&read(&text, "").unwrap()), Some(password.clone()), "{}", text);
        }
        let found = password::look_up(format!("*:*:*:*:{}\n", escaped(":\\")).as_bytes(), ["h", "1", "d", "u"]);
        prop_assert_eq!(&found.unwrap()[..], password.as_bytes());
    }

    #[test]
    fn no_error_and_no_shown_value_repeats_a_password_that_lacks_its_escapes(
        parts in vec(prop_oneof![1 => "secret", 4 => r"[1@:/?&=%# '\\,\[]"], 1..7),
        form in select(&["postgres://u:{}@h/d", "postgres://u:{}@h?ssl=true", "postgres://h/d?password={}",
                         "host=h password={} user=u", "password='{}' user=u"][..]),
    ) {
        let text = form.replace("{}", &parts.concat());
        let shown = read(&text, "").map(|it| format!("{:?} {} {} {:?}", it.hosts, it.user, it.database, it.tls));
        prop_assert!(!format!("{shown:?}").contains("secret"), "{text}: {shown:?}");
    }

    #[test]
    fn hostile_connection_strings_and_password_files_cause_no_panic(
        good in select(&["postgres://u:p%20@[::1]:1,h/d?port=1&ssl=true",
                         r"host = 'a\'' port=1 user=\ ü", r"h:1:*:u:\:p"][..]),
        damage in fuzz::damage(),
    ) {
        let bytes = fuzz::damaged(good.as_bytes(), &damage);
        let _ = (read(&String::from_utf8_lossy(&bytes), ""), password::look_up(&bytes, ["h", "1", "d", "u"]));
    }
}
