package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// Defaults of Options.Kafka.
const (
	KafkaRebalanceDelayDefault  = api.InitialRebalanceDelayDefault
	KafkaConsumerSessionDefault = api.ConsumerSessionTimeoutDefault
	KafkaTransactionMaxDefault  = api.TransactionTimeoutMaxDefault
)

// serveKafka tells the cluster where this node serves Kafka clients, or that it no longer does, and serves them.
func (n *Node) serveKafka(ctx, background context.Context) error {
	if err := n.registerKafka(ctx); err != nil || n.listeners.kafka == nil {
		return err
	}

	n.broker.SetServingKafka(true)
	servers := []*kafka.Server{n.serveKafkaPort(background, n.listeners.kafka, "")}
	if n.listeners.secondKafka != nil {
		servers = append(servers, n.serveKafkaPort(background, n.listeners.secondKafka, n.options.AdvertiseSecondKafka))
	}

	n.kafka.Store(&servers)
	return nil
}

// kafkaPortError returns an error while a Kafka port that the node has closed cannot be opened again.
func (n *Node) kafkaPortError() (err error) {
	servers := n.kafka.Load()
	if servers == nil {
		return nil
	}

	for _, server := range *servers {
		err = cmp.Or(err, server.PortError())
	}
	return err
}

// serveKafkaPort serves one listener. If address is not empty, its clients get that instead of the registered one.
func (n *Node) serveKafkaPort(background context.Context, l net.Listener, address string) *kafka.Server {
	options := n.options.Kafka
	options.Address = address

	server := kafka.New(kafka.Options{Broker: n.broker, Identity: n.identity, Logger: n.log, API: options,
		ServesClients: n.broker.Authority().Valid, NewListener: n.options.NewListener})
	stop := tick.Start(background, func(ctx context.Context) {
		logEnd(n.log, "kafka", server.Serve(ctx, l))
	})
	n.stopKafka = append(n.stopKafka, stop)
	return server
}

// advertisedKafka is where Kafka clients reach this node, or "" if it has no Kafka port.
func (n *Node) advertisedKafka() string {
	if n.listeners.kafka == nil {
		return ""
	}
	host, port, _ := net.SplitHostPort(n.KafkaAddr())
	if n.options.AdvertiseClient != "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(n.advertised)
	}
	return cmp.Or(n.options.AdvertiseKafka, net.JoinHostPort(host, port))
}

// registeredKafka is this node's Kafka address in the replicated state.
func (n *Node) registeredKafka() string {
	for _, b := range n.store.Replica.View().KafkaBrokers() {
		if b.Node == n.options.ID {
			return b.Address
		}
	}
	return ""
}

// registerRetry is the pause between two tries to register.
const registerRetry = time.Second

// registerKafka writes the Kafka address into the replicated state if it has changed. It tries until ctx ends.
func (n *Node) registerKafka(ctx context.Context) error {
	c := &memberstate.SetKafkaAddress{Node: n.options.ID, Address: n.advertisedKafka()}
	if err := state.Check(state.Encode(c)); err != nil {
		return optionsError{fmt.Errorf("advertise.kafka: %w", err)}
	}
	return n.register(ctx, "the Kafka address", state.Encode(c), func() bool { return n.registeredKafka() == c.Address })
}

// register submits a command about this node until registered reports that the state has it, or ctx ends.
func (n *Node) register(ctx context.Context, what string, cmd []byte, registered func() bool) error {
	for replica := n.store.Replica; !registered(); {
		r, index, err := replica.SubmitAndWait(ctx, n.broker.Authority().Version(), cmd)
		switch {
		case err == nil && r.Status.Done():
			return replica.WaitApplied(ctx, index)
		case err == nil:
			return fmt.Errorf("register %s: %s", what, r.Text)
		}

		n.log.Warn(what+" is not registered yet; trying again", "error", err)
		if !tick.Pause(ctx, registerRetry) {
			return context.Cause(ctx)
		}
	}
	return nil
}
