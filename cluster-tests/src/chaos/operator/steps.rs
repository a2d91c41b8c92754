//! Carries out a round: the step at its moment, the check of the service, and the repair that the manual prescribes.

mod clock;
mod replacement;
mod roles;
mod settings;
mod zones;

use std::{
    fs,
    thread::{self, sleep},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use protocol::level::FeatureLevel;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{
    fleet::Fleet,
    items,
    ledger::{Ledger, Write},
    schedule::{Moment, Round, Step},
    server::{Role, copy_directory, copy_of},
    service,
};
use crate::{
    chaos::{Clients, TIMEOUT},
    client::Api,
};

/// How long a step stays unrepaired: longer than a session, and than the leaders need to react to it.
const EXPOSURE: Duration = Duration::from_secs(4);
const ROTATE: &[&str] = &["token", "rotate"];
pub(super) const FINALIZE: &[&str] = &["cluster", "finalize", "--yes"];
pub(super) const VERIFY: &[&str] = &["cluster", "verify", "--timeout", "30s"];

pub(super) struct Operator<'r> {
    fleet: &'r mut Fleet,
    ledger: &'r Ledger,
    clients: &'r Clients,
    round: &'r Round,
    /// The index of the server that the step is about.
    victim: usize,
    /// The server that the round's moment kills.
    bystander: usize,
    /// The server on which the commands run.
    console: usize,
}

impl<'r> Operator<'r> {
    pub fn new(fleet: &'r mut Fleet, ledger: &'r Ledger, clients: &'r Clients, round: &'r Round) -> Self {
        let members = fleet.with_role(Role::Member);
        let mut order: Vec<usize> = round.order.iter().map(|position| members[*position]).collect();
        if round.step == Step::EmptyFounder {
            // Once the real founder has left, any member takes its part.
            order.sort_by_key(|index| fleet.servers[*index].id != 1);
        }
        Self { fleet, ledger, clients, round, victim: order[0], bystander: order[1], console: order[2] }
    }

    /// Begins and ends with a settled cluster of full size.
    pub fn play(mut self) -> Result<()> {
        self.announce();
        let (ledger, console) = (self.ledger, self.fleet.servers[self.console].node.address());
        self.fleet.wait("an upload of code", |_| ledger.write(console, 0, Write::Code))?;
        match self.round.step {
            Step::Kill => self.kill(),
            Step::Drain => self.drain(),
            Step::Remove => self.remove(),
            Step::Join => self.at_moment(|operator| operator.fleet.add_node()),
            Step::Clone => self.start_clone(),
            Step::RollBack => self.roll_back(),
            Step::EmptyDisk => self.empty_disk(),
            Step::EmptyFounder => self.empty_founder(),
            Step::RotateToken => self.rotate_token(),
            Step::Finalize => self.finalize(),
            Step::LoseMajority => self.lose_majority(),
            Step::LoseCode => self.lose_code(),
            Step::LoseZone => self.lose_zone(),
            Step::KillCompute => self.kill_compute(),
            Step::StopCompute => self.stop_compute(),
            Step::RejoinCompute => self.rejoin_compute(),
            Step::ChangeRole => self.change_role(),
            Step::Replace => self.replace(),
            Step::DifferSettings => self.differ_settings(),
            Step::JumpClock => self.jump_clock(),
        }?;
        self.fleet.await_joins()?;
        if self.fleet.members().count() > self.fleet.size {
            self.fleet.retire(self.bystander)?;
        }
        self.fleet.refill()?;
        self.check_service()?;
        self.insist(VERIFY)
    }

    fn announce(&self) {
        let Round { step, moment, delay, .. } = self.round;
        let [victim, bystander, console] = [self.victim, self.bystander, self.console].map(|index| {
            let server = &self.fleet.servers[index];
            format!("{} (id {})", server.name, server.id)
        });
        let parts = format!("victim {victim}, bystander {bystander}, console {console}");
        self.clients.say(&format!("{:.3} {step:?}, {moment:?} ({delay:?}): {parts}", jiff::Timestamp::now()));
    }

    /// Runs `act` at the round's moment, checks the service, and restarts the killed nodes.
    fn at_moment(&mut self, act: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        match self.round.moment {
            Moment::Calm => act(self)?,
            Moment::AnotherDown => {
                self.fleet.kill(self.bystander);
                sleep(self.round.delay);
                act(self)?;
            }
            Moment::DuringJoin => {
                self.fleet.add_node()?;
                sleep(self.round.delay);
                act(self)?;
            }
            Moment::Interrupted => self.interrupt(act)?,
        }
        sleep(EXPOSURE);
        self.check_service()?;
        self.fleet.restart_killed()
    }

    fn interrupt(&mut self, act: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let pid = Pid::from_raw(self.fleet.servers[self.bystander].node.pid()).context("no process ID")?;
        let delay = self.round.delay;
        let outcome = thread::scope(|scope| {
            scope.spawn(move || {
                sleep(delay);
                kill_process(pid, Signal::KILL).expect("a child can be killed");
            });
            act(self)
        });
        self.fleet.kill(self.bystander);
        outcome
    }

    fn check_service(&mut self) -> Result<()> {
        let outages = service::check(self.fleet, self.ledger)?;
        if outages > 0 {
            self.clients.say(&format!("  nodes whose status and doctor report a lost quorum: {outages}"));
        }
        Ok(())
    }

    /// Runs a command that the cluster may refuse at a wrong moment.
    fn attempt(&self, arguments: &[&str]) -> Result<()> {
        match self.fleet.servers[self.console].command(arguments) {
            Err(refusal) if self.round.moment != Moment::Calm => self.clients.say(&format!("  {refusal}")),
            outcome => drop(outcome?),
        }
        Ok(())
    }

    /// Repeats a command until it succeeds.
    fn insist(&mut self, arguments: &[&str]) -> Result<()> {
        let console = self.console;
        self.fleet.wait("a command to succeed", |fleet| fleet.servers[console].command(arguments).map(drop))
    }

    /// A client of one server, for the namespace in shard 0.
    fn api(&self, index: usize) -> Api {
        Api::with_timeout(self.fleet.servers[index].node.address(), &self.ledger.keys[0], TIMEOUT)
    }

    fn victim_id(&self) -> u64 {
        self.fleet.servers[self.victim].id
    }

    fn kill(&mut self) -> Result<()> {
        self.at_moment(|operator| {
            operator.fleet.kill(operator.victim);
            Ok(())
        })
    }

    fn drain(&mut self) -> Result<()> {
        let id = self.victim_id().to_string();
        self.at_moment(|operator| operator.attempt(&["node", "drain", &id]))?;
        self.insist(&["node", "undrain", &id])
    }

    fn remove(&mut self) -> Result<()> {
        // Two remaining nodes would tolerate no kill.
        if self.round.moment == Moment::Interrupted && self.fleet.size == 3 {
            self.fleet.add_node()?;
            self.fleet.refill()?;
        }
        let id = self.victim_id().to_string();
        self.fleet.servers[self.victim].role = Role::Exempt;
        self.at_moment(|operator| operator.attempt(&["node", "remove", &id]))?;
        self.fleet.retire(self.victim)
    }

    /// Copies the victim's disk, and has the victim acknowledge further writes in every group.
    fn outdated_copy(&mut self) -> Result<TempDir> {
        let victim = &mut self.fleet.servers[self.victim];
        let copy = if self.round.is_live_copy { victim.copy_paused()? } else { victim.copy_stopped()? };
        self.fleet.settle()?;
        self.check_service()?;
        Ok(copy)
    }

    fn start_clone(&mut self) -> Result<()> {
        let copy = self.outdated_copy()?;
        self.fleet.outsider.replace_disk(copy.path())?;
        self.fleet.outsider.configure(&self.fleet.token, &self.fleet.seeds);
        self.at_moment(|operator| {
            operator.fleet.outsider.launch(Role::Exempt);
            Ok(())
        })?;
        let status = self.fleet.wait("the clone to exit", |fleet| fleet.outsider.exit.context("it still runs"))?;
        ensure!(status.code().is_some_and(|code| code != 0), "the clone ended with {status}");
        Ok(())
    }

    fn roll_back(&mut self) -> Result<()> {
        let (copy, victim) = (self.outdated_copy()?, self.victim);
        self.at_moment(|operator| {
            operator.fleet.kill(victim);
            operator.fleet.servers[victim].replace_disk(copy.path())?;
            operator.fleet.servers[victim].launch(Role::Exempt);
            Ok(())
        })?;
        let exit = self.fleet.wait("the rolled-back node to exit or catch up", |fleet| {
            let server = &mut fleet.servers[victim];
            if server.exit.is_none() {
                server.command(VERIFY)?;
                server.become_member()?;
            }
            Ok(server.exit)
        })?;
        let Some(status) = exit else {
            self.clients.say("  it has caught up");
            return Ok(());
        };
        let has_advice = self.fleet.servers[victim].log().contains("empty");
        ensure!(!status.success() && has_advice, "the rolled-back node ended with {status} and no advice");
        self.rejoin_empty()
    }

    fn rejoin_empty(&mut self) -> Result<()> {
        self.fleet.servers[self.victim].kill(Role::Spare);
        self.fleet.unregister(self.victim_id())?;
        self.fleet.start_empty(self.victim)
    }

    fn empty_disk(&mut self) -> Result<()> {
        let id = self.victim_id();
        self.at_moment(|operator| {
            operator.fleet.kill(operator.victim);
            operator.fleet.start_empty(operator.victim)
        })?;
        self.fleet.await_joins()?;
        self.fleet.unregister(id)
    }

    fn empty_founder(&mut self) -> Result<()> {
        let victim = self.victim;
        self.at_moment(|operator| {
            operator.fleet.kill(victim);
            let founder = &mut operator.fleet.servers[victim];
            founder.empty_disk()?;
            founder.configure(&operator.fleet.token, &[]);
            founder.launch(Role::Exempt);
            Ok(())
        })?;
        self.fleet.wait("the emptied founder to report its old cluster", |fleet| {
            let founder = &fleet.servers[victim];
            service::expect_reported(founder, "cluster")?;
            ensure!(!founder.is_ready(), "it is ready");
            Ok(())
        })?;
        self.rejoin_empty()
    }

    fn rotate_token(&mut self) -> Result<()> {
        self.at_moment(|operator| operator.attempt(ROTATE))?;
        self.complete_rotation()
    }

    fn complete_rotation(&mut self) -> Result<()> {
        self.insist(ROTATE)?;
        let token = self.fleet.servers[self.console].command(&["token"])?;
        ensure!(token != self.fleet.token, "the token has not changed");
        for member in self.fleet.members() {
            ensure!(member.command(&["token"])? == token, "{} has another token", member.name);
        }
        self.fleet.token = token;
        Ok(())
    }

    /// A cluster is finalized only once, so this round has two wrong moments.
    fn finalize(&mut self) -> Result<()> {
        self.fleet.kill(self.victim);
        self.attempt(FINALIZE)?;
        let level = self.fleet.servers[self.console].status()?["upgrade"]["level"].take();
        ensure!(level != FeatureLevel::NEWEST.0, "the cluster has the newest level although a member is down");
        self.fleet.restart_killed()?;
        self.fleet.refill()?;

        self.at_moment(|operator| operator.attempt(FINALIZE))?;
        self.insist(FINALIZE)?;
        self.fleet.wait("the newest level on every member", |fleet| {
            let upgrade = fleet.any_member()?.status()?["upgrade"].take();
            let newest = FeatureLevel::NEWEST.0;
            let is_stored = items(&upgrade["members"]).iter().all(|member| member["data_version"] == newest);
            ensure!(upgrade["level"] == newest && is_stored, "{upgrade}");
            Ok(())
        })
    }

    fn lose_majority(&mut self) -> Result<()> {
        let mut others = self.fleet.with_role(Role::Member);
        others.retain(|index| *index != self.console);
        for index in others.into_iter().take(self.fleet.size / 2 + 1) {
            self.fleet.kill(index);
        }
        self.check_service()?;
        self.at_moment(|operator| {
            let survivor = &mut operator.fleet.servers[operator.console];
            survivor.kill(Role::Down);
            survivor.launch(Role::Member);
            Ok(())
        })
    }

    fn lose_code(&mut self) -> Result<()> {
        // Afterwards, every voter has every blob.
        self.insist(VERIFY)?;
        let status = self.fleet.any_member()?.status()?;
        let meta = items(&status["groups"]).iter().find(|group| group["group"] == "meta").context("no meta")?;
        let voter = self
            .fleet
            .with_role(Role::Member)
            .into_iter()
            .find(|index| meta["voters"][0] == self.fleet.servers[*index].id);
        let voter = voter.context("a voter is no member")?;
        let blobs = self.fleet.servers[voter].node.data_dir().join("blobs");
        let saved = copy_of(&blobs)?;
        for member in self.fleet.members() {
            let folders = ["blobs", "blob-copies"].map(|name| member.node.data_dir().join(name));
            // A node recreates a folder that an earlier round deleted only when it needs it.
            for folder in folders.iter().filter(|folder| folder.exists()) {
                fs::remove_dir_all(folder).with_context(|| format!("cannot delete {}", folder.display()))?;
            }
        }
        self.fleet
            .wait("a report of the lost code", |fleet| service::expect_reported(&fleet.servers[voter], "code"))?;
        copy_directory(saved.path(), &blobs)
    }
}
