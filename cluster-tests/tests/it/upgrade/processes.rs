//! An app of feature level 3 gets rollouts, tasks and workers once the upgrade is finalized, and not before.

mod slow {
    use cluster_tests::{apps::Visitor, client_command::ClientCommand, cluster::RELAXED, node::Options, workers};

    use super::super::{
        slow::{previous, restart_as},
        *,
    };

    fn client(program: PathBuf, node: &TestNode) -> ClientCommand {
        let user = ClientCommand::unconfigured(program);
        user.write(".wskprops", format!("APIHOST=http://{}\nAUTH={}\n", node.address(), node.key()));
        user.write("shop/Procfile", "web: node a.js\nrelease: echo migrated $MARK\nworker: sleep 1000\n");
        user.write("shop/package.json", "{}");
        user.write(
            "shop/a.js",
            "require('http').createServer((_, r) => r.end(process.env.MARK)).listen(process.env.PORT)",
        );
        user
    }

    /// Returns the client's stderr.
    #[track_caller]
    fn deploy(user: &ClientCommand, cluster: &Cluster, mark: &str) -> String {
        let finished = user.run(&["app", "deploy", "shop", "shop", "--env", &format!("MARK={mark}")]);
        assert_eq!(finished.code, 0, "{finished:#?}");
        assert_serves(cluster, mark);
        finished.stderr
    }

    #[track_caller]
    fn assert_serves(cluster: &Cluster, mark: &str) {
        for node in &cluster.nodes {
            assert_eq!(Visitor::new(node.address(), "shop").get("/").text().unwrap(), mark);
        }
    }

    #[test]
    fn a_procfile_runs_after_the_upgrade_and_the_old_client_keeps_its_processes() {
        let Some(previous) = previous() else { return };
        let options = Options { config: format!("containers.prewarm = []\n{RELAXED}"), ..Options::default() };
        let mut cluster = level_3::start_cluster(previous.clone(), 3, options);
        let (old, new) = (client(previous.clone(), &cluster.nodes[0]), client(current(), &cluster.nodes[0]));
        deploy(&old, &cluster, "first");

        restart_as(&mut cluster.nodes[0], &current());
        cluster.settle();
        assert!(new.fails(1, &["app", "deploy", "shop", "shop"]).contains("--no-release"));
        deploy(&old, &cluster, "mixed");
        assert!(new.ok(&["app", "list"]).contains("0.0.2"));
        for command in
            ["restart shop", "run shop -- true", "scale shop worker=1", "schedule set shop a --cron @daily -- true"]
        {
            let refused = new.run(&["app"].into_iter().chain(command.split(' ')).collect::<Vec<_>>());
            assert!(refused.code != 0 && refused.stderr.contains("finalize"), "{command}: {refused:#?}");
        }
        restart_as(&mut cluster.nodes[0], &previous);
        assert_serves(&cluster, "mixed");

        for index in 0..3 {
            restart_as(&mut cluster.nodes[index], &current());
            cluster.settle();
        }
        wait_for_stage(&cluster.nodes[0], 3, "finalize");
        finalize(&cluster.nodes[0]);
        wait_for_stage(&cluster.nodes[0], NEWEST, "none");
        assert_eq!(new.ok(&["app", "run", "shop", "--", "printenv", "MARK"]).trim(), "mixed");
        assert!(deploy(&new, &cluster, "new").contains("migrated new"));
        new.ok(&["app", "scale", "shop", "worker=2"]);

        deploy(&old, &cluster, "old");
        let api = cluster.nodes[1].api();
        workers::wait_until_settled(&api, "shop", 2);
        assert_eq!(api.get("/tasks?app=shop&process=release").expect(200).as_array().unwrap().len(), 2);
        new.ok(&["app", "rollback", "shop", "0.0.2"]);
        assert_serves(&cluster, "mixed");

        println!("the old client shows an app without a server, and gives it one");
        new.ok(&words("app deploy shop shop --no-web"));
        assert_eq!(Visitor::new(cluster.nodes[0].address(), "shop").get("/").status(), 404);
        old.ok(&words("app get shop"));
        deploy(&old, &cluster, "server");
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
    }
}
