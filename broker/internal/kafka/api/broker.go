package api

import (
	"cmp"
	"net"
	"strconv"
)

// The release of Kafka that consoles show, by name and as a level of the feature metadata.version. It is the first
// release with the transactions of KIP-890.
const (
	MetadataVersion      = "4.0-IV3"
	MetadataVersionLevel = 25
)

// Broker is a node as Kafka clients see it.
type Broker struct {
	ID   int32
	Host string
	Port int32
	Node string
	Rack *string // its zone; nil if it has none, or has not told this node
}

// Brokers lists the nodes that serve Kafka clients, by number. It leaves out lost ones, because admin clients send
// some requests to every broker.
func (c *Conn) Brokers() (list []Broker) {
	for b, lost := range c.Caller().KafkaBrokers {
		if lost {
			continue
		}
		host, text, _ := net.SplitHostPort(cmp.Or(c.Options.Address, b.Address))
		port, _ := strconv.ParseUint(text, 10, 16)
		broker := Broker{ID: b.Number, Host: host, Port: int32(port), Node: b.Node}
		if zone := c.Caller().ReadStatus(b.Node).Zone; zone != "" {
			broker.Rack = &zone
		}

		list = append(list, broker)
	}
	return list
}

// LeaderEpoch returns the leader epoch of all partitions. It rises whenever one of them gets another leader.
func (c *Conn) LeaderEpoch() int32 {
	epoch, _ := c.Caller().KafkaLeaders()
	return int32(epoch)
}

// RecordEpoch returns the leader epoch of all offsets and batches: the first one since the last recovery or restore.
// An election truncates nothing, so a position need not tell which leader wrote it (docs/internals/kafka.md).
func (c *Conn) RecordEpoch() int32 { return int32(c.Caller().Epoch()) }

// Leader returns the broker that clients are told to use; see LeaderOf.
func (c *Conn) Leader() Broker { return c.LeaderOf(c.Brokers()) }

// LeaderOf returns the raft leader if it is in the list, or else this node, which forwards requests. On a standby,
// which is not in the list either, it returns the first broker.
func (c *Conn) LeaderOf(list []Broker) Broker {
	self := Broker{ID: -1}
	if len(list) > 0 {
		self = list[0]
	}

	node, leader := c.Caller().Nodes()
	for _, b := range list {
		switch b.Node {
		case leader:
			return b
		case node:
			self = b
		}
	}

	return self
}
