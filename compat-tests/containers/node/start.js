// Starts the image with Testcontainers for Node: with and without KRaft, with and without SASL. Writes a record and reads it.
// CERTIFICATES has the broker's key store and the CA's certificate.
const fs = require("fs");
const path = require("path");
const { KafkaContainer } = require("@testcontainers/kafka");
const { Kafka, logLevel } = require("kafkajs");

const file = (name) => fs.readFileSync(path.join(process.env.CERTIFICATES, name));
const user = { name: "ann", password: "secret" };

async function test(container, port, login) {
  const started = await container.start();
  const brokers = [`${started.getHost()}:${started.getMappedPort(port)}`];
  const kafka = new Kafka({ brokers, logLevel: logLevel.ERROR, ...login });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "greetings", messages: [{ value: "hello" }] });
  const consumer = kafka.consumer({ groupId: "readers" });
  await consumer.connect();
  await consumer.subscribe({ topic: "greetings", fromBeginning: true });
  const value = await new Promise((done) => consumer.run({ eachMessage: async ({ message }) => done(`${message.value}`) }));
  if (value !== "hello") throw new Error(value);
  await consumer.disconnect();
  await producer.disconnect();
  await started.stop();
}

async function main() {
  const modes = [(container) => container, (container) => container.withKraft()];
  for (const mode of modes) {
    await test(mode(new KafkaContainer(process.env.IMAGE)), 9093, {});
    const keystore = { content: file("broker.p12"), passphrase: "secret" };
    const sasl = { port: 9096, sasl: { mechanism: "SCRAM-SHA-512", user }, keystore };
    const login = {
      sasl: { mechanism: "scram-sha-512", username: user.name, password: user.password },
      ssl: { ca: [file("ca.pem")] },
    };
    await test(mode(new KafkaContainer(process.env.IMAGE).withSaslSslListener(sasl)), 9096, login);
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
