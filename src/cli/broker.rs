//! The flags that all commands of Kafka's protocol share.

use clap::Args;

/// Which brokers to ask, and how to answer.
#[derive(Debug, Args)]
pub(super) struct Broker {
    /// Any node's Kafka address, or several, separated by commas.
    #[arg(
        long,
        short,
        global = true,
        env = "KATOMIC_BOOTSTRAP",
        default_value = "127.0.0.1:9092",
        value_name = "HOST:PORT,…",
        visible_alias = "brokers",
        alias = "bootstrap-server"
    )]
    pub(super) bootstrap: String,
    /// Prints the result as JSON.
    #[arg(long, short = 'J', global = true)]
    pub(super) json: bool,
}

#[cfg(test)]
mod tests {
    /// Commands that print a log, a script or a page, or that follow another program's flags.
    const WITHOUT_JSON: [&str; 4] = ["serve", "completions", "man", "rpk"];

    fn check(command: &clap::Command, path: &str, faults: &mut Vec<String>) {
        if command.get_about().is_none() {
            faults.push(format!("{path} has no help"));
        }
        let silent = command.get_arguments().filter(|argument| argument.get_help().is_none());
        faults.extend(silent.map(|argument| format!("{path} {} has no help", argument.get_id())));
        let has_json = command.get_arguments().any(|argument| argument.get_long() == Some("json"));
        if !command.has_subcommands() && !has_json && !WITHOUT_JSON.contains(&command.get_name()) {
            faults.push(format!("{path} has no --json"));
        }
        for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
            check(below, &format!("{path} {}", below.get_name()), faults);
        }
    }

    #[test]
    fn every_cli_argument_has_help_and_every_command_has_a_json_flag() {
        let (mut line, mut faults) = (crate::cli::command_line(), Vec::new());
        // This copies the global flags to the subcommands, and checks that no two flags have one name.
        line.build();
        check(&line, "katomic", &mut faults);
        assert_eq!(faults, [""; 0]);
    }
}
