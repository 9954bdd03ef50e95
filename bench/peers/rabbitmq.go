package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// rabbitConfig is the configuration of a node, given its client address, roots, certificate and key. Everything that
// affects speed keeps its default, with which a quorum queue confirms a message after an fsync on a majority.
const rabbitConfig = `listeners.tcp = none
listeners.ssl.1 = %s
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
ssl_options.versions.1 = tlsv1.3
distribution.listener.interface = 127.0.0.1
cluster_formation.peer_discovery_backend = classic_config
`

// rabbitLinks makes the links between the nodes use mutual TLS, given the roots, a certificate and its key.
const rabbitLinks = `[
  {server, [{cacertfile, %[1]q}, {certfile, %[2]q}, {keyfile, %[3]q}, {verify, verify_peer},
            {fail_if_no_peer_cert, true}]},
  {client, [{cacertfile, %[1]q}, {certfile, %[2]q}, {keyfile, %[3]q}, {verify, verify_peer}]}
].
`

// startRabbitMQ starts a cluster with the programs in PATH. A quorum queue is led by the node on which it is declared,
// so clients connect to the first one.
func startRabbitMQ(ctx context.Context, _ *settings, s *servers) (system, error) {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()

	// Erlang's nodes find each other through epmd. Left alone, they would start one that outlives them.
	epmd, err := s.ports.Reserve("127.0.0.1")
	if err != nil {
		return system{}, err
	}

	common := []string{"HOME=" + s.site.Dir, "ERL_EPMD_ADDRESS=127.0.0.1", fmt.Sprint("ERL_EPMD_PORT=", port(epmd))}
	if err := s.spawn(launch.Options{Binary: "epmd", Env: common}); err != nil {
		return system{}, err
	}
	if err := os.WriteFile(s.site.File(".erlang.cookie"), []byte(rand.Text()), 0o400); err != nil {
		return system{}, err
	}

	for _, n := range s.nodes {
		if err := configureRabbit(s, n); err != nil {
			return system{}, err
		}

		env := slices.Concat(common, rabbitEnv(s, n))
		if err := s.spawn(launch.Options{Binary: "rabbitmq-server", Env: env}); err != nil {
			return system{}, err
		}
	}

	// A node listens for clients when it has started. A queue that is declared before all have joined has fewer replicas.
	for i, n := range s.nodes {
		err := retry(ctx, func() error {
			_, err := s.handshake(ctx, n.Client)
			return err
		})
		if err != nil {
			return system{}, fmt.Errorf("start %s: %w\n%s", rabbitName(n), err, s.processes[1+i].Log())
		}
	}

	await := exec.CommandContext(ctx, "rabbitmqctl", "await_online_nodes", fmt.Sprint(len(s.nodes)))
	await.Env = slices.Concat(os.Environ(), common, rabbitEnv(s, s.nodes[0]))
	if text, err := await.CombinedOutput(); err != nil {
		return system{}, fmt.Errorf("wait for RabbitMQ's nodes to form a cluster: %w\n%s", err, text)
	}

	return system{leader: s.nodes[0].Client}, nil
}

func rabbitName(n launch.Node) string { return n.ID + "@localhost" }

// configureRabbit writes the certificate of a node, and the files that rabbitEnv names.
func configureRabbit(s *servers, n launch.Node) error {
	f := s.site.FilesOf(n.ID)
	links := fmt.Appendf(nil, rabbitLinks, f.CA, f.Cert, f.Key)

	config := fmt.Appendf(nil, rabbitConfig, n.Client, f.CA, f.Cert, f.Key)
	for i, member := range s.nodes {
		config = fmt.Appendf(config, "cluster_formation.classic_config.nodes.%d = %s\n", i+1, rabbitName(member))
	}

	return errors.Join(
		s.site.IssueNode(n),
		os.WriteFile(s.site.File(n.ID+".conf"), config, 0o600),
		os.WriteFile(s.site.File(n.ID+".links"), links, 0o600))
}

// rabbitEnv returns the variables of a node. They keep all its files in the site's folder.
func rabbitEnv(s *servers, n launch.Node) []string {
	withTLS := "-proto_dist inet_tls -ssl_dist_optfile " + s.site.File(n.ID+".links")

	return []string{
		"RUNNING_UNDER_SYSTEMD=true", // The start script then becomes the server, so that killing it ends the server.
		"ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=" + withTLS,
		"RABBITMQ_CTL_ERL_ARGS=" + withTLS,
		"RABBITMQ_NODENAME=" + rabbitName(n),
		fmt.Sprint("RABBITMQ_DIST_PORT=", port(n.Peer)),
		"RABBITMQ_CONFIG_FILE=" + s.site.File(n.ID+".conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + s.site.File(n.ID+".plugins"),
		"RABBITMQ_MNESIA_BASE=" + s.site.File(n.ID),
		"RABBITMQ_LOG_BASE=" + s.site.File(n.ID+".logs"),
	}
}
