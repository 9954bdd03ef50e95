package apachekafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// Options describe a cluster in which every node is a broker and a controller. All links use mutual TLS, and every
// client with a certificate of the site may do everything.
type Options struct {
	Site     *launch.Site      // has the CA, and gets the files and the data
	Nodes    []launch.Node     // brokers listen at Client, controllers at Peer; the first has the number 1
	JVM      []string          // options of java
	Settings map[string]string // of all nodes; they override the others

	NodeSettings map[string]map[string]string // by node ID; they override Settings
}

// Start starts the nodes and waits until they serve. The caller kills the processes, also after an error.
func Start(ctx context.Context, o Options) (processes []*launch.Process, _ error) {
	commands, err := Prepare(ctx, o)
	if err != nil {
		return nil, err
	}

	for _, command := range commands {
		p, err := launch.Spawn(command)
		if err != nil {
			return processes, err
		}
		processes = append(processes, p)
	}

	for _, p := range processes {
		if err := Await(ctx, p); err != nil {
			return processes, err
		}
	}

	return processes, nil
}

// Prepare writes the files of the nodes, and returns the command that starts each.
func Prepare(ctx context.Context, o Options) (commands []launch.Options, _ error) {
	classpath, err := Classpath(ctx, POM)
	if err != nil {
		return nil, err
	}

	for i, n := range o.Nodes {
		config, err := o.configure(i)
		if err != nil {
			return nil, err
		}

		format := exec.CommandContext(ctx, "java", slices.Concat(QuickJVM, []string{"-cp", classpath,
			"kafka.tools.StorageTool", "format", "--cluster-id", "d2F4d2luZy1jb21wYXJlcw", "--config", config})...)
		if out, err := format.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("format the folder of Kafka's node %s: %w\n%s", n.ID, err, out)
		}

		commands = append(commands, launch.Options{Binary: "java", Args: slices.Concat(o.JVM, []string{"-cp", classpath,
			"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info",
			"kafka.Kafka", config})})
	}

	return commands, nil
}

// Await waits until a node serves. If ctx ends first, it kills the node.
func Await(ctx context.Context, p *launch.Process) error {
	const ready = "Kafka Server started"
	stop := context.AfterFunc(ctx, p.Kill)
	log := p.AwaitLog(ready)
	if !stop() || !strings.Contains(log, ready) {
		return errors.Join(context.Cause(ctx), fmt.Errorf("a node of Kafka did not start:\n%s", log))
	}
	return nil
}

// configure writes the certificate and the configuration of a node, and returns the path of the latter.
func (o *Options) configure(index int) (string, error) {
	n := o.Nodes[index]
	if err := o.Site.IssueNode(n); err != nil {
		return "", err
	}
	files := o.Site.FilesOf(n.ID)
	keystore, err := Keystore(files)
	if err != nil {
		return "", err
	}
	var voters []string
	for i, other := range o.Nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, other.Peer))
	}
	all := strconv.Itoa(len(o.Nodes))
	majority := strconv.Itoa(len(o.Nodes)/2 + 1)
	settings := map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        strconv.Itoa(index + 1),
		"controller.quorum.voters":       strings.Join(voters, ","),
		"log.dirs":                       o.Site.File("kafka-" + n.ID),
		"listeners":                      "SSL://" + n.Client + ",CONTROLLER://" + n.Peer,
		"advertised.listeners":           "SSL://" + n.Client,
		"controller.listener.names":      "CONTROLLER",
		"inter.broker.listener.name":     "SSL",
		"listener.security.protocol.map": "SSL:SSL,CONTROLLER:SSL",
		"ssl.client.auth":                "required",
		"ssl.keystore.type":              "PEM",
		"ssl.keystore.location":          keystore,
		"ssl.truststore.type":            "PEM",
		"ssl.truststore.location":        files.CA,

		"default.replication.factor":                       all,
		"offsets.topic.replication.factor":                 all,
		"transaction.state.log.replication.factor":         all,
		"share.coordinator.state.topic.replication.factor": all,
		"min.insync.replicas":                              majority,
		"transaction.state.log.min.isr":                    majority,
		"share.coordinator.state.topic.min.isr":            majority,
	}
	maps.Copy(settings, o.Settings)
	maps.Copy(settings, o.NodeSettings[n.ID])
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		text = fmt.Appendf(text, "%s=%s\n", name, settings[name])
	}
	path := o.Site.File(n.ID + ".properties")
	return path, os.WriteFile(path, text, 0o600)
}

// Keystore writes the single file with key and chain that Java needs, next to the key, and returns its path.
func Keystore(f launch.Files) (string, error) {
	key, keyErr := os.ReadFile(f.Key)
	chain, chainErr := os.ReadFile(f.Cert)
	path := f.Key + ".pem"
	if err := errors.Join(keyErr, chainErr); err != nil {
		return "", err
	}
	return path, os.WriteFile(path, append(key, chain...), 0o600)
}
