package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// nodesMax is the largest cluster that dev starts.
const nodesMax = 5

// nodesFile is the file in dev's folder that lists the nodes and their addresses.
const nodesFile = "nodes.json"

// nodeList is the content of nodesFile. The addresses of a node never change, because the others know them.
type nodeList struct {
	Nodes []launch.Node `json:"nodes"`
}

// checkNodeCount checks the value of --nodes.
func checkNodeCount(n int) error {
	if n < 1 || n > nodesMax || n%2 == 0 {
		return cli.UsageError("--nodes %d: use 1, 3 or 5; an even number of nodes tolerates no more failures than "+
			"one node fewer", n)
	}
	return nil
}

// runCluster runs each broker in its own process until all have ended or ctx ends.
func runCluster(ctx context.Context, a *cli.App, o options, files *Files) error {
	var ports launch.Ports
	defer ports.Close()

	// The first start chooses the addresses and saves them. Later starts reuse them, because the nodes remember each
	// other's addresses.
	nodes, err := loadNodes(o.dir, o.listen, o.nodes, &ports)
	if err != nil {
		return err
	}

	first := nodes.Nodes[0].Client
	_, port, _ := net.SplitHostPort(o.listen) // checkLoopback has parsed it.
	if o.listenGiven && port != "0" && !strings.HasSuffix(first, ":"+port) {
		return cli.UsageError("--listen %s: the nodes in %s keep their addresses, from %s on; for another port, choose "+
			"another directory with --dir", o.listen, o.dir, first)
	}

	running := make([]*launch.Process, 0, o.nodes)
	defer func() { StopAll(running) }()

	for i, n := range nodes.Nodes {
		n.Kafka = kafkaAddress(nodes.Nodes[0].Client, i)
		conf := configFile(o.dir, n.ID)
		settings := files.Settings(filepath.Join(o.dir, n.ID), n, nodes.Nodes, a.Flags.Verbose)
		if err := writeConfig(conf, settings); err != nil {
			return err
		}

		p, err := launch.Spawn(launch.Options{Args: []string{"serve", "-c", conf}, Stderr: a.Stderr})
		if err != nil {
			return err
		}
		running = append(running, p)
	}

	// Wait only after all nodes were started, because a node is not ready until a majority runs.
	for _, p := range running {
		if err := p.AwaitReady(ctx); err != nil {
			if ctx.Err() != nil {
				return nil // ^C is the normal way to end dev
			}
			return err
		}
	}

	if err := introduceCluster(a, o, nodes, running, files); err != nil {
		return err
	}
	return watchNodes(ctx, a, o.dir, nodes, running)
}

func configFile(dir, node string) string { return filepath.Join(dir, node+".yaml") }

// watchNodes reports nodes that end. It does not restart them, because the user wants to see the cluster without them.
func watchNodes(ctx context.Context, a *cli.App, dir string, nodes *nodeList, running []*launch.Process) error {
	ended := make(chan int, len(running))
	for i, p := range running {
		go func() {
			<-p.Done()
			ended <- i
		}()
	}

	for left := len(running); left > 0; {
		select {
		case <-ctx.Done():
			return nil
		case i := <-ended:
			left--
			if ctx.Err() != nil {
				return nil
			}

			id := nodes.Nodes[i].ID
			a.Infof("node %s (pid %d) has ended: %v. To start it again, run this in another terminal. "+
				"It prints only warnings, and runs until you press ^C there:\n%s serve -c %s",
				id, running[i].PID(), running[i].WhyEnded(), invocation(), quote(configFile(dir, id)))
		}
	}

	return &cli.ExitError{Code: cli.ExitFailure, Err: errors.New("all nodes that dev started have exited; " +
		"run the command again to restart them")}
}

// nodesStopTimeout bounds a stop of all nodes. Each one needs up to 10 s.
const nodesStopTimeout = 20 * time.Second

// StopAll stops all nodes at the same time. Those that have not stopped within nodesStopTimeout are killed.
func StopAll(running []*launch.Process) {
	ctx, cancel := context.WithTimeout(context.Background(), nodesStopTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range running {
		wg.Go(func() { _ = p.Stop(ctx) })
	}
	wg.Wait()
}

// introduceCluster selects the context and prints what to try next.
func introduceCluster(a *cli.App, o options, nodes *nodeList, running []*launch.Process, f *Files) error {
	var servers, kafka []string
	var list []runningNode
	for i, n := range nodes.Nodes {
		servers = append(servers, n.Client)
		kafka = append(kafka, running[i].Ready.Kafka)
		list = append(list, runningNode{n.ID, running[i].PID(), n.Client, running[i].Ready.HTTPS, kafka[i]})
		a.Infof("node %s on %s, pid %d", n.ID, n.Client, running[i].PID())
	}

	text := fmt.Sprintf("%d brokers. ^C stops them all. If you kill one, the others continue.", len(running))
	if err := f.introduce(a, o, list, text); err != nil {
		return err
	}

	return launch.Announce(launch.Ready{PID: os.Getpid(), Node: NodeName, Client: strings.Join(servers, ","),
		Kafka: strings.Join(kafka, ",")}, a.Env)
}

// loadNodes reads the addresses of the nodes from dir. At the first start it chooses and saves them: the nodes remember
// each other's addresses, so later starts must use the same ones.
func loadNodes(dir, listen string, count int, ports *launch.Ports) (*nodeList, error) {
	name := filepath.Join(dir, nodesFile)
	nodes := &nodeList{}
	text, err := safefile.ReadFile(name)
	switch {
	case err == nil:
		if err := json.Unmarshal(text, nodes); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if len(nodes.Nodes) != count {
			return nil, cli.UsageError("%s holds %d nodes, not %d; use another directory", dir, len(nodes.Nodes), count)
		}
		return nodes, nil
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	}

	// A single broker writes no list of nodes, but its data folder shows that dir is taken.
	if _, err := os.Stat(filepath.Join(dir, dataDir)); err == nil {
		return nil, cli.UsageError("%s holds one node, not %d; use another directory", dir, count)
	}
	if nodes.Nodes, err = ReservePorts(listen, count, ports); err != nil {
		return nil, err
	}
	if text, err = json.MarshalIndent(nodes, "", "  "); err != nil {
		return nil, err
	}
	return nodes, ca.WriteFile(name, append(text, '\n'), 0o600)
}

// portStep is the distance between the client ports of two nodes.
const portStep = 10

// fixedPorts gives each node three consecutive ports, beginning at first and portStep apart. It checks that they are
// free now, because they are saved and cannot be changed later.
func fixedPorts(host, first string, count int) (nodes []launch.Node, err error) {
	port, err := strconv.Atoi(first)
	if err != nil {
		return nil, cli.UsageError("--listen: port %q is not a number", first)
	}

	for i, id := range NodeNames(count) {
		n := launch.Node{ID: id}
		for offset, address := range []*string{&n.Client, &n.Peer, &n.HTTPS} {
			*address = net.JoinHostPort(host, strconv.Itoa(port+i*portStep+offset))
			l, err := net.Listen("tcp", *address)
			if err != nil {
				return nil, explainPort(err)
			}
			l.Close()
		}

		nodes = append(nodes, n)
	}

	return nodes, nil
}

// ReservePorts chooses the addresses of the nodes. For port 0 it finds free ports, and reserves them until ports is
// closed.
func ReservePorts(listen string, count int, ports *launch.Ports) (nodes []launch.Node, err error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return nil, err
	}
	if port != "0" {
		return fixedPorts(host, port, count)
	}
	return ports.ReserveNodes(host, NodeNames(count))
}
