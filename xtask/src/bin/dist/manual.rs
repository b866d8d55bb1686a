//! Man pages and completions, made from the help of the programs.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::release::VERSION;
use crate::{Result, tools};

/// Returns the help that a program prints for the given arguments.
pub(crate) type Help<'a> = &'a dyn Fn(&[&str]) -> Result<String>;

/// Most words of a command. It ends the search if a program repeats a list of commands.
const COMMAND_WORDS_MAX: usize = 4;

const SERVER_FILES: &str = ".SH FILES
.TP
.I /etc/default/quorate
Variables for the systemd unit quorate.service.
.TP
.I /var/lib/quorate/default
Data directory of that unit.
";

const CTL_ENVIRONMENT: &str = ".SH ENVIRONMENT
Each global option can be set by a variable too: \\-\\-dial\\-timeout by ETCDCTL_DIAL_TIMEOUT.
";

/// Returns the man pages and completions, by path below `share`.
pub(crate) fn files(server: &Path, ctl: &Path, date: &str) -> Result<BTreeMap<String, String>> {
    let server_help = |args: &[&str]| output(server, args);
    let ctl_help = |args: &[&str]| output(ctl, args);
    let mut files = BTreeMap::new();
    let mut add = |path: &str, text| files.insert(path.to_owned(), text);
    add("man/man1/quorate.1", server_page(&server_help, date)?);
    add("man/man1/quoratectl.1", ctl_page(&ctl_help, date)?);
    let flags = server_help(&["--help"])?;
    for (shell, path) in [
        ("bash", "bash-completion/completions/NAME"),
        ("zsh", "zsh/site-functions/_NAME"),
        ("fish", "fish/vendor_completions.d/NAME.fish"),
    ] {
        let script = ctl_help(&["completion", shell])?;
        add(&path.replace("NAME", "quoratectl"), script);
        let script = server_completion(shell, &flags);
        add(&path.replace("NAME", "quorate"), script);
    }
    Ok(files)
}

/// Returns the page of the server, with a section for each command in its usage.
pub(crate) fn server_page(help: Help<'_>, date: &str) -> Result<String> {
    let mut page = head("quorate", "key-value store with the API of etcd", date);
    let text = help(&["--help"])?;
    page += &server_body(&text, ".SH SYNOPSIS\n", ".SH OPTIONS\n");
    for words in server_commands(&text) {
        page += &format!(".SH {}\n", escape(&words.join(" ").to_uppercase()));
        page += &server_body(&help(&[&words[..], &["--help"]].concat())?, "", "");
    }
    Ok(page + SERVER_FILES + ".SH SEE ALSO\n.BR quoratectl (1)\n")
}

/// Returns the page of the command line, with all of its commands.
pub(crate) fn ctl_page(help: Help<'_>, date: &str) -> Result<String> {
    let mut page = head("quoratectl", "command line for Quorate and etcd", date);
    let (body, commands) = command_body(&help(&["--help"])?);
    page += &format!(".SH DESCRIPTION\n{body}.SH GLOBAL OPTIONS\n");
    page += &command_body(&help(&["options"])?).0;
    page += ".SH COMMANDS\n";
    for command in &commands {
        page += &command_sections(help, &[command])?;
    }
    Ok(page + CTL_ENVIRONMENT + ".SH SEE ALSO\n.BR quorate (1)\n")
}

/// Returns a script that completes the flags in the server's help, and otherwise file names.
pub(crate) fn server_completion(shell: &str, help: &str) -> String {
    let flags = help.lines().filter_map(|line| line.strip_prefix("  --"));
    let names = flags.filter_map(|flag| flag.split(' ').next());
    let list = |form: &str| -> String {
        let parts = names.clone().map(|name| form.replace("NAME", name));
        parts.collect()
    };
    match shell {
        "bash" => format!("complete -o default -W '{}' quorate\n", list(" --NAME")),
        "zsh" => format!(
            "#compdef quorate\n_arguments{}\n",
            list(" '--NAME=::value:_files'")
        ),
        _ => list("complete -c quorate -l NAME\n"),
    }
}

/// Converts a help text of the server. The two heads go before its usage and before its flags.
fn server_body(text: &str, usage_head: &str, mut flags_head: &str) -> String {
    let mut page = String::new();
    let mut is_continued = false;
    for line in text.lines() {
        let roff = escape(line.trim());
        page += &match line.len() - line.trim_start().len() {
            _ if line.is_empty() => continue,
            _ if line == "Usage:" => usage_head.to_owned(),
            _ if is_continued => format!(" {roff}"),
            0 if line.ends_with(':') => {
                let heading = roff.trim_end_matches(':');
                format!("{}.SS {heading}\n", std::mem::take(&mut flags_head))
            }
            0 => format!(".PP\n{roff}\n"),
            2 => format!(".TP\n\\fB{roff}"),
            // A line break stays after a sentence, and in the list of feature gates.
            _ if page.ends_with(".\n") || page.ends_with(")\n") => format!(".br\n{roff}\n"),
            _ => format!("{roff}\n"),
        };
        // A term in bold goes on after a backslash.
        is_continued = line.ends_with(" \\");
        if is_continued {
            page.truncate(page.len() - " \\e".len());
        } else if !page.ends_with('\n') {
            page += "\\fR\n";
        }
    }
    page
}

/// Returns the words of each command in the server's usage, such as `gateway start`.
fn server_commands(help: &str) -> Vec<Vec<&str>> {
    let is_word = |word: &&str| word.starts_with(|c: char| c.is_ascii_lowercase());
    let usages = help
        .lines()
        .filter_map(|line| line.strip_prefix("  quorate "));
    let commands = usages.map(|usage| usage.split(' ').take_while(is_word).collect::<Vec<_>>());
    commands.filter(|words| !words.is_empty()).collect()
}

/// Returns the sections of a command and of its subcommands.
fn command_sections(help: Help<'_>, words: &[&str]) -> Result<String> {
    if words.len() > COMMAND_WORDS_MAX {
        return Err(format!("the command {} has too many words", words.join(" ")).into());
    }
    let (body, commands) = command_body(&help(&[words, &["--help"]].concat())?);
    let mut sections = format!(".SS {}\n{body}", escape(&words.join(" ")));
    for command in &commands {
        sections += &command_sections(help, &[words, &[command]].concat())?;
    }
    Ok(sections)
}

/// Converts a help text in the layout of etcdctl. Also returns the subcommands that it lists.
fn command_body(help: &str) -> (String, Vec<String>) {
    let mut body = String::new();
    let mut commands = Vec::new();
    let mut heading = "";
    let mut separator = "";
    for line in help.lines().filter(|line| !line.starts_with("Use \"")) {
        let text = line.trim();
        let is_indented = line.starts_with(' ');
        let lists_commands = heading
            .to_lowercase()
            .trim_end_matches(':')
            .ends_with("commands");
        let row = match text {
            "" => {
                separator = if body.is_empty() { "" } else { ".PP\n" };
                continue;
            }
            _ if is_indented && lists_commands => text.split_once(' '),
            _ if is_indented && text.starts_with('-') => text.split_once("  "),
            _ => None,
        };
        match row {
            Some((_, _)) if text.starts_with("-h, --help") => continue,
            Some((term, text)) => {
                commands.extend(lists_commands.then(|| term.to_owned()));
                body += &format!(".TP\n\\fB{}\\fR\n{}\n", escape(term), escape(text.trim()));
            }
            // The flags follow without a heading, since `--help` is left out and may be the only one.
            None if text == "Flags:" => {}
            None if is_indented => body += &format!("{separator}\\fB{}\\fR\n", escape(text)),
            None => body += &format!("{separator}{}\n", escape(text)),
        }
        if !is_indented {
            heading = text;
        }
        separator = ".br\n";
    }
    (body, commands)
}

fn head(name: &str, summary: &str, date: &str) -> String {
    let title = name.to_uppercase();
    format!(
        ".TH {title} 1 {date} \"Quorate {VERSION}\"\n.nh\n.ad l\n.SH NAME\n{name} \\- {summary}\n"
    )
}

/// Returns a line of roff that prints the text as it is.
fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    let text = text.replace('\'', "\\(aq").replace('`', "\\(ga");
    if text.starts_with('.') {
        return format!("\\&{text}");
    }
    text
}

/// Returns both outputs of a program. The server prints its usage on the standard error, and then its flags.
fn output(program: &Path, args: &[&str]) -> Result<String> {
    let output = tools::run(Command::new(program).env_clear().args(args), &[])?;
    Ok(String::from_utf8([output.stderr, output.stdout].concat())?)
}
