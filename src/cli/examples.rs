//! The examples that end each command's `--help`.
//!
//! Each is a line for a shell, and the tests parse them all. `rpk` has a parser of its own, which takes its examples
//! from here too.

/// A command's help shows the lines that run it, in this order.
const EXAMPLES: &[&str] = &[
    "katomic serve",
    "katomic serve --data-dir /var/lib/katomic --mode production --set log.retention.ms=30d",
    "katomic serve --http-proxy-addr 127.0.0.1:8082 --schema-registry-addr 127.0.0.1:8081",
    "katomic config check --mode production --set log.retention.ms=30d",
    "katomic cluster status",
    "katomic cluster transfer --to 2",
    "katomic health --admin-addr 127.0.0.1:9644",
    "katomic top --every 5",
    "katomic topic create orders --partitions 6",
    "katomic topic config orders retention.ms=30d",
    "echo 'order 1' | katomic topic produce orders",
    "katomic topic consume orders --follow",
    "katomic group describe shipping",
    "katomic group reset shipping --topic orders --to earliest",
    "katomic txn list --open-for 60",
    "katomic txn describe shipping-1",
    "katomic bench --clients 10 --seconds 5",
    "katomic bench --transactions --clients 100",
    "katomic bench --transactions --clients 10 --vs redpanda:9092",
    "katomic check katomic-data",
    "katomic dump katomic-data/log/0000000000000001.wal",
    "katomic completions bash > katomic.bash",
    "katomic man | man -l -",
    "katomic backup list --from /mnt/backup",
    "katomic backup verify --from s3://my-bucket/katomic",
    "katomic restore --from /mnt/backup --data-dir restored",
    "katomic unsafe-recover survivor  # shows what would be kept, and changes nothing",
    "katomic fork copy  # shows what the copy holds, and changes nothing",
    "katomic user create shipping < password.txt",
    "katomic acl create --allow-principal shipping --operation read --topic orders --group shipping",
    "katomic acl list --topic orders",
    "katomic quota set --for-user shipping producer_byte_rate=10000000",
    "katomic link create --topics 'orders|invoices|shipments' --groups shipping",
    "katomic link status",
    "katomic link promote --dry-run",
    "katomic relay init orders --postgres postgresql://relay@localhost/shop",
    "katomic relay init orders --existing send --order-by created_at",
    "katomic relay status orders",
    "katomic relay run orders --postgres postgresql://relay@localhost/shop",
    "katomic relay run orders --topic orders --key customer --value body --header id:event-id",
    "katomic rpk topic create orders -p 6",
    "katomic rpk cluster health",
];

/// Returns the words of an example that the shell passes to this program, beginning with its name.
fn arguments(example: &str) -> impl Iterator<Item = &str> {
    let words = example.split_whitespace().skip_while(|word| *word != "katomic");
    words.take_while(|word| !matches!(*word, "|" | "<" | ">" | "#"))
}

/// Ends the help of a top-level command with its examples.
pub(super) fn add(command: clap::Command) -> clap::Command {
    let name = command.get_name();
    let lines: Vec<&str> = EXAMPLES.iter().copied().filter(|line| arguments(line).nth(1) == Some(name)).collect();
    command.after_help(format!("Examples:\n  {}", lines.join("\n  ")))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::{EXAMPLES, arguments};
    use crate::cli::{command_line, rpk};

    /// Parses a command line as the program does. A request for help is an error that has the text.
    fn parse(line: &str) -> Result<(), String> {
        let words: Vec<OsString> = arguments(line).map(OsString::from).collect();
        let parsed = if words[1] == "rpk" {
            rpk::matches(words[2..].to_vec())
        } else {
            command_line().try_get_matches_from(words)
        };
        parsed.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn the_help_of_every_top_level_command_ends_with_an_example() {
        for command in command_line().get_subcommands() {
            let typed = format!("katomic {}", command.get_name());
            let help = parse(&format!("{typed} --help")).unwrap_err();
            let last_paragraph = help.trim_end().rsplit("\n\n").next().unwrap();
            assert!(last_paragraph.starts_with("Examples:") && last_paragraph.contains(&typed), "{help}");
        }
    }

    #[test]
    fn every_example_parses() {
        for example in EXAMPLES {
            assert_eq!(parse(example), Ok(()), "{example}");
        }
    }
}
