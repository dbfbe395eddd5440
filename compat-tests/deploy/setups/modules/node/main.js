// Starts an image with Redpanda's module of Testcontainers for Node.js. ../../modules.py describes the protocol.
const { RedpandaContainer } = require("@testcontainers/redpanda");

new RedpandaContainer(process.argv[2]).start().then((broker) => {
  const urls = [broker.getRestProxyAddress(), broker.getSchemaRegistryAddress(), broker.getAdminAddress()];
  console.log("started", broker.getId(), broker.getBootstrapServers(), ...urls);
  process.stdin.on("end", () => broker.stop()).resume();
});
