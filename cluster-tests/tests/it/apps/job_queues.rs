//! Projects with migrations and a job queue, operated under load on three nodes with real PostgreSQL and Redis.

mod slow {
    use std::{
        fs,
        net::SocketAddr,
        path::PathBuf,
        process::Command,
        sync::mpsc::{self, RecvTimeoutError},
        thread,
        time::{Duration, Instant},
    };

    use cluster_tests::{
        apps::{TIMEOUT, Visitor},
        client_command::ClientCommand,
        cluster::{Cluster, RELAXED},
        node::{Options, TestNode, inputs, program},
        servers::{
            postgres::{DATABASE, PASSWORD, Postgres, USER},
            redis::Redis,
            run,
        },
        wait, workers,
    };
    use reqwest::Method;

    const APP: &str = "words";
    const WORKERS: usize = 2;

    struct Project {
        folder: PathBuf,
        deploy: &'static [&'static str],
        /// The file with the title that `GET /` returns.
        page: &'static str,
        /// The path and the contents of a second migration that runs the given SQL.
        migration: fn(&str) -> (&'static str, String),
    }

    struct Site {
        cluster: Cluster,
        user: ClientCommand,
        postgres: Postgres,
        _redis: Redis,
    }

    impl Site {
        fn start() -> Option<Self> {
            let (postgres, redis) = (Postgres::start()?, Redis::start()?);
            let allowed = [postgres.address(), redis.address()].map(|address| address.to_string());
            let config = format!("containers.prewarm = []\ncontainers.allowed_networks = {allowed:?}\n{RELAXED}");
            let cluster = Cluster::start_like(program(), 3, Options { config, ..Options::default() });
            let user = ClientCommand::new(&cluster.nodes[0]);
            run(&mut user.command(&["secret", "set", "REDIS_URL"]), redis.url().as_bytes());
            run(&mut user.command(&["secret", "set", "SECRET_KEY"]), b"a key for the test");
            let site = Self { cluster, user, postgres, _redis: redis };
            site.use_new_role("blue");
            Some(site)
        }

        fn use_new_role(&self, role: &str) {
            self.postgres.admin_sql(&format!("CREATE ROLE {role} LOGIN PASSWORD '{PASSWORD}' IN ROLE {USER}"));
            self.postgres.admin_sql(&format!("ALTER ROLE {role} SET role = {USER}"));
            let url = format!("postgres://{role}:{PASSWORD}@{}/{DATABASE}", self.postgres.address());
            run(&mut self.user.command(&["secret", "set", "DATABASE_URL"]), url.as_bytes());
        }

        fn addresses(&self) -> Vec<SocketAddr> {
            self.cluster.nodes.iter().map(TestNode::address).collect()
        }

        #[track_caller]
        fn assert_serves(&self, title: &str) {
            for address in self.addresses() {
                assert_eq!(Visitor::new(address, APP).json("/")["title"], title);
            }
            workers::wait_until_settled(&self.cluster.nodes[0].api(), APP, WORKERS);
            self.wait_for_a_new_job();
        }

        #[track_caller]
        fn wait_for_a_new_job(&self) {
            let last = self.postgres.sql("SELECT coalesce(max(id), 0) FROM words_job");
            self.wait_until(&format!("EXISTS (SELECT FROM words_job WHERE id > {last} AND words = 3)"));
        }

        #[track_caller]
        fn wait_for_all_jobs(&self) {
            self.wait_until("NOT EXISTS (SELECT FROM words_job WHERE words IS DISTINCT FROM 3)");
        }

        #[track_caller]
        fn wait_until(&self, condition: &str) {
            wait::until(TIMEOUT, condition, || {
                thread::sleep(Duration::from_millis(200));
                self.postgres.admin_sql(&format!("SELECT {condition}")) == "t"
            });
        }
    }

    /// Adds jobs through `nodes`, one at a time, while `operate` runs. Returns the failed requests.
    fn under_load(nodes: &[SocketAddr], operate: impl FnOnce()) -> Vec<String> {
        let visitors: Vec<_> = nodes.iter().map(|address| Visitor::new(*address, APP)).collect();
        let (running, stopped) = mpsc::channel::<()>();
        let load = thread::spawn(move || {
            let is_running = || stopped.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout);
            let add_job = |visitor: &Visitor| match visitor.request(Method::POST, "/jobs").body("one two three").send()
            {
                Ok(response) if response.status() == 201 => None,
                Ok(response) => Some(format!("{}: {:?}", response.status(), response.text())),
                Err(error) => Some(format!("{error:?}")),
            };
            visitors.iter().cycle().take_while(|_| is_running()).map(add_job).collect::<Vec<_>>()
        });
        operate();
        drop(running);
        let outcomes = load.join().unwrap();
        println!("{} of {} requests failed", outcomes.iter().flatten().count(), outcomes.len());
        outcomes.into_iter().flatten().collect()
    }

    fn migrate_and_roll_back(site: &Site, project: &Project) {
        let user = &site.user;
        let write_migration = |sql| {
            let (path, contents) = (project.migration)(sql);
            user.write(&format!("{APP}/{path}"), contents);
        };
        let page = fs::read_to_string(project.folder.join(project.page)).unwrap();
        user.write(&format!("{APP}/{}", project.page), page.replace("Word counter", "Second"));
        write_migration("ALTER TABLE misspelled ADD note text");
        let broken = user.run(project.deploy);
        assert!(broken.code != 0 && broken.stderr.contains(r#""misspelled" does not exist"#), "{broken:#?}");
        site.assert_serves("Word counter");

        write_migration("ALTER TABLE words_job ADD note text");
        user.ok(project.deploy);
        assert_eq!(site.postgres.sql("SELECT count(note) FROM words_job"), "0");
        site.assert_serves("Second");

        user.ok(&["app", "rollback", APP]);
        site.assert_serves("Word counter");
        let releases = site.cluster.nodes[1].api().get(&format!("/tasks?app={APP}&process=release")).expect(200);
        assert_eq!(releases.as_array().unwrap().len(), 3, "{releases}");
    }

    fn rotate_the_password(site: &Site) {
        site.use_new_role("green");
        site.wait_until("NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename = 'blue')");
        site.postgres.admin_sql("ALTER ROLE blue NOLOGIN");
        site.assert_serves("Word counter");
    }

    fn kill_and_restart(site: &mut Site, victim: usize) {
        let mut survivors = site.addresses();
        survivors.remove(victim);
        let failures = under_load(&survivors, || {
            site.wait_for_a_new_job();
            site.cluster.nodes[victim].kill();
            let killed = Instant::now();
            workers::wait_until_settled(&site.cluster.nodes[(victim + 1) % 3].api(), APP, WORKERS);
            println!("all workers ran {:?} after the kill", killed.elapsed());
            site.wait_for_a_new_job();
            site.cluster.nodes[victim].start_again();
            site.cluster.settle();
        });
        assert!(failures.len() <= 1, "only a request that was on the killed node may fail: {failures:?}");
    }

    fn operate(project: &Project) {
        let Some(mut site) = Site::start() else { return };
        run(Command::new("cp").arg("-r").arg(&project.folder).arg(site.user.home().join(APP)), b"");
        site.user.ok(project.deploy);
        site.user.ok(&["app", "scale", APP, &format!("worker={WORKERS}")]);
        let failures = under_load(&site.addresses(), || {
            site.assert_serves("Word counter");
            migrate_and_roll_back(&site, project);
            rotate_the_password(&site);
        });
        assert_eq!(failures, [""; 0]);
        site.wait_for_all_jobs();
        let search = format!("/logsearch?name={APP}&process=worker&q=Warm%20shutdown");
        let stops = site.cluster.nodes[0].api().get(&search).expect(200);
        assert!(stops["lines"].as_array().unwrap().len() >= WORKERS, "workers must get SIGTERM: {stops}");

        (0..3).for_each(|victim| kill_and_restart(&mut site, victim));
        site.wait_for_all_jobs();
    }

    #[test]
    fn django_with_celery() {
        operate(&Project {
            folder: crate::clients::examples().join("django-celery"),
            deploy: &["deploy", "--project", APP],
            page: "words/urls.py",
            migration: |sql| {
                let class = "from django.db import migrations\nclass Migration(migrations.Migration):";
                let body =
                    format!("dependencies = [('words', '0001_initial')]; operations = [migrations.RunSQL('{sql}')]");
                ("words/migrations/0002_note.py", format!("{class} {body}\n"))
            },
        });
    }

    #[test]
    fn node_js_with_bullmq() {
        operate(&Project {
            folder: inputs().join("bullmq"),
            deploy: &["app", "deploy", APP, APP, "--secret", "DATABASE_URL", "--secret", "REDIS_URL", "--probe", "/"],
            page: "web.js",
            migration: |sql| ("migrations/1700000000002_note.sql", sql.to_owned()),
        });
    }
}
