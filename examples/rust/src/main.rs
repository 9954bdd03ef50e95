//! Publishes and consumes through the Kafka port, with rust-rdkafka. See ../../README.md.

use std::error::Error;
use std::process::ExitCode;
use std::{env, io};

use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::util::Timeout;
use rdkafka::{ClientConfig, ClientContext, Message};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let result = match args.as_slice() {
        [command, topic] if command == "publish" => publish(topic).await,
        [command, topic, group] if command == "consume" => consume(topic, group).await,
        _ => Err("usage: service publish TOPIC | consume TOPIC GROUP".into()),
    };

    if let Err(error) = result {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Returns the settings that producers and consumers share. The certificate is the account.
fn connection() -> Result<ClientConfig> {
    let file = |name| env::var(name).map_err(|_| format!("set {name} to the path of a PEM file"));
    let brokers = env::var("KAFKA_BROKERS").unwrap_or("localhost:9093".into());

    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", brokers)
        .set("security.protocol", "ssl")
        .set("ssl.ca.location", file("WAXWING_CA")?)
        .set("ssl.certificate.location", file("WAXWING_CERT")?)
        .set("ssl.key.location", file("WAXWING_KEY")?);
    Ok(config)
}

/// Without this, a producer with a wrong address or certificate tries for five minutes in silence.
struct PrintErrors;

impl ClientContext for PrintErrors {
    fn error(&self, _: KafkaError, reason: &str) {
        eprintln!("{reason}");
    }
}

/// Publishes each line of standard input, and prints it once it is acknowledged.
async fn publish(topic: &str) -> Result<()> {
    let producer: FutureProducer<_> = connection()?
        .set("enable.idempotence", "true") // A retry then stores a record only once.
        .set("partitioner", "murmur2_random") // A key gets the same partition as in other clients.
        .create_with_context(PrintErrors)?;

    for line in io::stdin().lines() {
        let line = line?;
        let record = FutureRecord::<(), _>::to(topic).payload(&line);

        let outcome = producer.send(record, Timeout::Never).await;
        outcome.map_err(|(error, _)| error)?;
        println!("{line}");
    }
    Ok(())
}

/// Does the work of the service. A record can come more than once.
fn handle(body: &[u8]) -> Result<()> {
    println!("{}", String::from_utf8_lossy(body));
    Ok(())
}

/// Handles records until Ctrl-C. The consumer commits every five seconds, and when it is dropped.
async fn consume(topic: &str, group: &str) -> Result<()> {
    let consumer: StreamConsumer = connection()?
        .set("group.id", group)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.offset.store", "false") // Only handled records may be committed.
        .create()?;
    consumer.subscribe(&[topic])?;

    let mut stop = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let received = tokio::select! {
            result = &mut stop => return Ok(result?),
            received = consumer.recv() => received,
        };

        match received {
            Ok(record) => {
                handle(record.payload().unwrap_or_default())?;
                consumer.store_offset_from_message(&record)?;
            }
            Err(error @ KafkaError::MessageConsumption(_)) => eprintln!("trying again: {error}"),
            Err(error) => return Err(error.into()),
        }
    }
}
