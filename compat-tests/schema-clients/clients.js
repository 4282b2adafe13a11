// Serializes a record with one of Node's clients of the registry, and deserializes it with a new client.
// Usage: node clients.js CLIENT FORMAT URL TOPIC SCHEMA VALUE. Prints the bytes in hex, and the value that was read.

const [client, format, url, topic, schema, text] = process.argv.slice(2);
const value = JSON.parse(text);

async function confluent() {
  const sr = require("@confluentinc/schemaregistry");
  const connect = () => new sr.SchemaRegistryClient({ baseURLs: [url] });
  const [Writer, Reader] = format === "AVRO" ? [sr.AvroSerializer, sr.AvroDeserializer] : [sr.JsonSerializer, sr.JsonDeserializer];
  await connect().register(`${topic}-value`, { schemaType: format, schema });
  const bytes = await new Writer(connect(), sr.SerdeType.VALUE, { useLatestVersion: true }).serialize(topic, value);
  return [bytes, await new Reader(connect(), sr.SerdeType.VALUE, {}).deserialize(topic, bytes)];
}

async function kafkajs() {
  const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
  const connect = () => new SchemaRegistry({ host: url });
  const { id } = await connect().register({ type: format, schema }, { subject: `${topic}-value` });
  const bytes = await connect().encode(id, value);
  return [bytes, await connect().decode(bytes)];
}

({ confluent, kafkajs })[client]().then(([bytes, read]) => console.log(JSON.stringify({ hex: bytes.toString("hex"), read })));
