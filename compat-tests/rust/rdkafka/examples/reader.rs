//! `reader ADDRESSES TOPIC OFFSET`: the reader of `compat-tests/link/reading.py` for rust-rdkafka.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &arguments[1])
        .set("group.id", "reader")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "error")
        .create()?;
    let mut from = TopicPartitionList::new();
    from.add_partition_offset(&arguments[2], 0, Offset::Offset(arguments[3].parse()?))?;
    consumer.assign(&from)?;
    for record in consumer.iter() {
        match record {
            Err(KafkaError::PartitionEOF(_)) => {
                let position = consumer.position()?.elements()[0].offset();
                println!("end {}", position.to_raw().unwrap_or(-1));
            }
            record => println!("{}", record?.offset()),
        }
    }
    Ok(())
}
