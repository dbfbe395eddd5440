use std::os::unix::process::ExitStatusExt;

use super::*;

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_listener_queues_a_burst_of_connections() {
    let system_max: usize = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap().trim().parse().unwrap();
    let listener = listen("kafka", &Address::parse("127.0.0.1:0").unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    // Nothing is accepted, and a closed connection stays in the queue.
    for count in 0..system_max.min(1_000) {
        let connected = std::net::TcpStream::connect_timeout(&address, Duration::from_secs(10));
        assert!(connected.is_ok(), "connection {count}: {connected:?}");
    }
}

/// Runs itself again, once for each thread: the hook and an abort belong to a whole process.
#[test]
fn a_panic_is_logged_and_ends_the_process_unless_a_connection_is_closed_for_it() {
    const NAME: &str = "server::tests::a_panic_is_logged_and_ends_the_process_unless_a_connection_is_closed_for_it";
    if let Ok(thread) = std::env::var("KATOMIC_TEST_PANICS") {
        crate::config::logging::install(Some("off"), true);
        end_on_panic();
        let panics = std::thread::Builder::new().name(thread).spawn(|| panic!("torn {}", 7)).expect("it starts");
        assert!(panics.join().is_err());
        return;
    }
    for (thread, signal, backtrace) in [(KAFKA_THREAD, None, "0"), ("raft", Some(libc::SIGABRT), "1")] {
        let child = std::process::Command::new(std::env::current_exe().expect("this test"))
            .args([NAME, "--exact", "--nocapture"])
            .env("KATOMIC_TEST_PANICS", thread)
            .env("RUST_BACKTRACE", backtrace)
            .env_remove("RUST_LIB_BACKTRACE")
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&child.stderr);
        assert_eq!((child.status.signal(), child.status.success()), (signal, signal.is_none()), "{said}");
        let mut lines = said.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let line = lines.next().unwrap_or_else(|| panic!("no JSON: {said}"));
        let fields = &line["fields"];
        assert_eq!((&line["level"], &fields["message"]), (&"ERROR".into(), &"panic: torn 7".into()), "{said}");
        assert_eq!((&fields["thread"], &fields["ends_the_process"]), (&thread.into(), &signal.is_some().into()));
        assert!(fields["place"].as_str().is_some_and(|place| place.starts_with("src/server/tests.rs:")), "{said}");
        assert_eq!(fields["backtrace"].as_str().is_some_and(|trace| trace.contains("server::")), backtrace == "1");
    }
}
