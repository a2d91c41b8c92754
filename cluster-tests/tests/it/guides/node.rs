//! Follows a guide in an empty directory, against a new node on this machine.

use std::{any::Any, net::SocketAddr};

use cluster_tests::{
    node::Options,
    servers::{
        TestCa,
        couchdb::{self, CouchDb},
        kafka::{self, Kafka},
        mosquitto::Mosquitto,
        postgres::{self, Postgres},
        redis::Redis,
        seaweedfs::{self, SeaweedFs},
    },
    transcript::Reader,
};
use serde::Deserialize;

use super::suite::Guide;
use crate::{
    clients::User,
    packages::repository,
    tutorial::{connect, reader},
};

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Server {
    CouchDb,
    Kafka,
    Mqtt,
    Postgres,
    Redis,
    S3,
}

pub fn follow(guide: &Guide) {
    follow_with(guide, Vec::new());
}

/// Code may connect to `databases`, and to those that the guide names.
pub fn follow_with(guide: &Guide, mut databases: Vec<SocketAddr>) {
    let Some(mut reader) = reader() else { return };
    let servers: Option<Vec<_>> =
        guide.servers.iter().map(|server| server.start(&mut reader, &mut databases)).collect();
    let Some(_servers) = servers else { return };
    let allowed: Vec<String> = databases.iter().map(SocketAddr::to_string).collect();
    let config = format!("containers.allowed_networks = {allowed:?}\n{}", guide.config);
    let user = User::with_options(Options { config, ..Options::default() });
    connect(&mut reader, &user);
    reader.set_variable("HOST", user.host());
    reader.set_variable("AUTH", user.node.key());
    reader.set_variable("WHISP_DATA_DIR", user.node.data_dir().display());
    reader.set_variable("REPOSITORY", repository("").display());
    reader.set_variable("BASH_ENV", repository("cluster-tests/guides/helpers.sh").display());
    guide.follow(&mut [("", reader)]);
}

impl Server {
    /// Starts the server, and describes it in `reader`'s variables. Apps may connect to the addresses in `databases`.
    fn start(self, reader: &mut Reader, databases: &mut Vec<SocketAddr>) -> Option<Box<dyn Any>> {
        match self {
            Self::CouchDb => {
                let server = CouchDb::start()?;
                reader.set_variable("COUCHDB_PORT", server.address().port());
                reader.set_variable("COUCHDB_PASSWORD", couchdb::PASSWORD);
                Some(Box::new(server))
            }
            Self::Kafka => {
                let ca = TestCa::generate();
                let (server, secure) = Kafka::start_secure(&ca)?;
                server.create_topic("orders", 1);
                server.create_topic("payments", 1);
                reader.set_variable("KAFKA", server.address());
                reader.set_variable("KAFKA_TLS", secure.sasl_tls);
                reader.set_variable("KAFKA_CA", ca.pem());
                reader.set_variable("KAFKA_USER", kafka::USER);
                reader.set_variable("KAFKA_SECRET", kafka::PASSWORD);
                Some(Box::new(server))
            }
            Self::Mqtt => {
                let server = Mosquitto::start()?;
                reader.set_variable("MQTT", server.address());
                Some(Box::new(server))
            }
            Self::Postgres => {
                use postgres::{DATABASE, PASSWORD, USER};
                let server = Postgres::start()?;
                let address = server.address();
                databases.push(address);
                reader.set_variable("DATABASE_URL", format!("postgres://{USER}:{PASSWORD}@{address}/{DATABASE}"));
                reader.set_variable("PGPORT", address.port());
                reader.set_variable("PGPASSWORD", PASSWORD);
                Some(Box::new(server))
            }
            Self::Redis => {
                let server = Redis::start()?;
                databases.push(server.address());
                reader.set_variable("REDIS_URL", server.url());
                Some(Box::new(server))
            }
            Self::S3 => {
                let server = SeaweedFs::start()?;
                reader.set_variable("S3_ENDPOINT", server.endpoint());
                reader.set_variable("AWS_ACCESS_KEY_ID", seaweedfs::ACCESS_KEY_ID);
                reader.set_variable("AWS_SECRET_ACCESS_KEY", seaweedfs::SECRET_ACCESS_KEY);
                Some(Box::new(server))
            }
        }
    }
}
