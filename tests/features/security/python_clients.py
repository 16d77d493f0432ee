"""Round trips with the pure-Python clients. Runs as a program, so that it can use either kafka-python version."""

import asyncio
import json
import ssl
import sys


def kafka_python(options: dict, topic: str, value: bytes) -> bytes:
    import kafka

    if kafka.__version__.startswith("2"):
        from kafka.sasl.oauth import AbstractTokenProvider
    else:
        from kafka.net.sasl.oauth import AbstractTokenProvider

    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return options["sasl_plain_password"]

    producer = kafka.KafkaProducer(**options, sasl_oauth_token_provider=Tokens())
    producer.send(topic, value).get(30)
    producer.close()
    consumer = kafka.KafkaConsumer(topic, **options, sasl_oauth_token_provider=Tokens(), auto_offset_reset="earliest")
    record = next(consumer)
    consumer.close()
    return record.value


async def aiokafka(options: dict, topic: str, value: bytes) -> bytes:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
    from aiokafka.abc import AbstractTokenProvider

    class Tokens(AbstractTokenProvider):
        async def token(self) -> str:
            return options["sasl_plain_password"]

    options["sasl_oauth_token_provider"] = Tokens()
    async with AIOKafkaProducer(**options) as producer:
        await producer.send_and_wait(topic, value)
    async with AIOKafkaConsumer(topic, **options, auto_offset_reset="earliest") as consumer:
        return (await consumer.getone()).value


def main(client: str, topic: str, options: str, ca: str, store: str) -> None:
    """Produces standard input as one record, and prints the record that it consumes."""
    context = ssl.create_default_context(cafile=ca)
    context.load_cert_chain(store)
    arguments = json.loads(options) | {"ssl_context": context}, topic, sys.stdin.buffer.read()
    sys.stdout.buffer.write(asyncio.run(aiokafka(*arguments)) if client == "aiokafka" else kafka_python(*arguments))


if __name__ == "__main__":
    main(*sys.argv[1:])
