package processtest

import "crypto/tls"

// KafkaAddresses returns where the first nodes of a cluster serve Kafka clients.
func (c *Cluster) KafkaAddresses() (addresses []string) {
	for _, id := range c.IDs {
		addresses = append(addresses, c.Address(id).Kafka)
	}
	return addresses
}

// TLS returns the configuration for a Kafka client.
func (c *Cluster) TLS(name string) *tls.Config {
	c.t.Helper()
	conf, err := c.ClientFiles(name).PlainTLS()
	must(c.t, err)
	return conf
}
