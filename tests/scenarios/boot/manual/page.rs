//! Takes commands from the manual's pages. Only example values are replaced, such as addresses and times.

use crate::image::in_checkout;
use crate::machine::Machine;
use anyhow::{Context, Result, ensure};
use std::fs;

/// A page, or the part of it below one heading.
#[derive(Debug, Clone)]
pub struct Section(String);

impl Section {
    /// A whole page, for the tests' network.
    pub fn page(name: &str) -> Result<Section> {
        let text = fs::read_to_string(in_checkout(&format!("docs/{name}.md")))?;
        Ok(Section(
            text.replace("10.0.0.", "10.77.0.")
                .replace("10.0.1.", "10.77.0."),
        ))
    }

    /// From a heading to the next.
    pub fn of(page: &str, heading: &str) -> Result<Section> {
        let Section(text) = Section::page(page)?;
        let found = text.split_once(&format!("# {heading}\n"));
        let (_, rest) = found.with_context(|| format!("{page}.md has no heading {heading:?}"))?;
        Ok(Section(
            rest.split("\n##").next().unwrap_or(rest).to_owned(),
        ))
    }

    /// Replaces an example value, which must be there.
    pub fn with(self, example: &str, value: &str) -> Result<Section> {
        ensure!(self.0.contains(example), "no {example:?} in {}", self.0);
        Ok(Section(self.0.replace(example, value)))
    }

    /// Its blocks of commands without their prompts. There must be `N`, so that a new one isn't left untested.
    pub fn commands<const N: usize>(&self) -> Result<[String; N]> {
        let without_prompts = |block: String| {
            format!("\n{block}")
                .replace("\n# ", "\n")
                .replace("\n$ ", "\n")
        };
        let blocks: Vec<String> = self.blocks("console").map(without_prompts).collect();
        blocks
            .try_into()
            .map_err(|blocks| anyhow::anyhow!("not {N} blocks: {blocks:#?}"))
    }

    /// The options in its text that begin with this one.
    pub fn options(&self, first: &str) -> Result<&str> {
        let mut spans = self.0.split('`').skip(1).step_by(2);
        spans
            .find(|it| it.starts_with(first))
            .with_context(|| format!("no {first} in {}", self.0))
    }

    /// Its first block of commands that only some readers need.
    pub fn optional_commands(&self) -> Result<String> {
        self.blocks("sh").next().context("there is no such block")
    }

    /// Its first configuration file.
    pub fn toml(&self) -> Result<String> {
        self.blocks("toml").next().context("there is no TOML")
    }

    /// Its blocks of SQL. There must be `N`.
    pub fn statements<const N: usize>(&self) -> Result<[String; N]> {
        let blocks = Vec::from_iter(self.blocks("sql"));
        blocks.try_into().ok().context("the page has other SQL")
    }

    fn blocks(&self, language: &str) -> impl Iterator<Item = String> {
        let opened: Vec<&str> = self.0.split(&format!("```{language}\n")).skip(1).collect();
        opened.into_iter().filter_map(|rest| {
            // In a list the closing fence is indented like the block.
            let (lines, indent) = rest.split_once("```")?.0.rsplit_once('\n')?;
            let plain = lines
                .lines()
                .map(|line| line.strip_prefix(indent).unwrap_or(line));
            Some(plain.map(|line| format!("{line}\n")).collect())
        })
    }
}

/// Types a block at root's terminal, and answers every question with yes. Returns what it has printed.
pub fn follow(machine: &Machine, block: &str) -> Result<String> {
    // Since Debian 13, apt discards what was typed before its question.
    machine.shell("echo 'APT::Get::Assume-Yes \"true\";' >/etc/apt/apt.conf.d/yes")?;
    let terminal = "cd /root; export HOME=/root PAGER=cat; yes yes | head | script --quiet --return --echo=never --command 'bash -eu /root/block' /dev/null";
    machine.run(
        "bash",
        &[
            "-euc",
            &format!("printf %s \"$1\" >/root/block; {terminal}"),
            "follow",
            block,
        ],
    )
}
