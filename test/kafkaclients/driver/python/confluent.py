"""The driver for confluent-kafka-python."""

import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

import driver


def produce(job):
    producer = Producer(job["Librdkafka"])

    def send():
        for number, key, value, headers, time_ms in driver.records():
            try:
                producer.produce(job["Topic"], key=key, value=value, headers=headers, timestamp=time_ms,
                                 on_delivery=lambda error, m, n=number: driver.print_answer(n, m.offset(), error))
            except Exception as error:  # The client refuses a record at once while it knows that the topic is gone.
                driver.print_answer(number, 0, error)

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
    producer, topic, is_open = Producer(job["Librdkafka"]), job["Topic"], False
    group = Consumer({"group.id": topic}).consumer_group_metadata()
    producer.init_transactions()
    for number, key, value, headers, time_ms in driver.records():
        if not is_open:
            producer.begin_transaction()
        end = {b"commit": producer.commit_transaction, b"abort": producer.abort_transaction}.get(key)
        is_open = end is None
        if is_open:
            producer.produce(topic, key=key, value=value, headers=headers, timestamp=time_ms,
                             on_delivery=lambda error, m: driver.print_answer(number, m.offset(), error))
            producer.flush()
        else:
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, number)], group)
            end()
            driver.print_answer(number, 0, None)
    if is_open:
        producer.commit_transaction()


driver.run(produce=produce, consume=read, join=read, transact=transact)
