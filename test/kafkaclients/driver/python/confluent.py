"""The driver for confluent-kafka-python."""

import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

import driver


def produce(job):
    producer = Producer(job["Librdkafka"])

    def send():
        for number, key, value, headers, time_ms in driver.records():
            producer.produce(job["Topic"], key=key, value=value, headers=headers, timestamp=time_ms,
                             on_delivery=lambda error, m, n=number: driver.print_answer(n, m.offset(), error))

    sender = threading.Thread(target=send)
    sender.start()
    while sender.is_alive() or len(producer) > 0:
        producer.poll(0.1)


def read(job):
    consumer = Consumer(job["Librdkafka"])
    if job["Action"] == "join":
        consumer.subscribe([job["Topic"]])
    else:
        consumer.assign([TopicPartition(job["Topic"], 0, OFFSET_BEGINNING)])
    while True:
        m = consumer.poll(1)
        if m is None:
            continue
        if m.error():
            driver.print_error(m.error())
        else:
            driver.print_read(m.partition(), m.offset(), m.key(), m.value(), m.headers(), m.timestamp()[1])


def transact(job):
    Producer(job["Librdkafka"]).init_transactions()


driver.run(produce=produce, consume=read, join=read, transact=transact)
