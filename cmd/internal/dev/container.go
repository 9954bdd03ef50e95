package dev

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/internal/filelock"
)

// The layout of `dev --container`. It is fixed, because Docker maps folders and ports to those of the host.
const (
	dataMount    = "/data"
	clientMount  = "/pki"
	containerDir = dataMount + "/dev"

	defaultHostKafka    = "127.0.0.1:9093"
	containersKafkaPort = "9094"
)

// runContainer runs a single broker for clients on the host and in other containers.
func runContainer(ctx context.Context, a *cli.App, o options) error {
	kafkaHost, err := hostOfKafka(o.advertiseKafka)
	if err != nil {
		return err
	}

	name, err := containerName()
	if err != nil {
		return err
	}

	if err := checkMounts(); err != nil {
		return err
	}

	shared := &clientFolder{dir: clientMount, kafka: o.advertiseKafka}
	if err := shared.claim(); err != nil {
		return err
	}

	lock, err := shared.lock()
	if err != nil {
		return err
	}
	defer filelock.Close(lock)

	cli.SetUmask()
	files, err := Prepare(containerDir, NodeNames(1), name, kafkaHost, "host.docker.internal")
	if err == nil {
		err = files.prepareArchive(containerDir, o.archive)
	}
	if err != nil {
		return fmt.Errorf("prepare %s: %w", containerDir, err)
	}

	// The files come before the broker, so a healthy container never offers those of an earlier one.
	files.shared = shared
	if err := shared.write(files); err != nil {
		return err
	}

	a.QueueStderr()
	stop, err := files.startRenewal(ctx, a)
	if err != nil {
		return err
	}
	defer stop()

	c, err := files.configureContainer(name, o.advertiseKafka, a.Flags.Verbose)
	if err != nil {
		return err
	}

	return serve.Run(ctx, a, c, func() (*config.Config, error) { return c, nil }, func(*node.Node) error {
		_, err := fmt.Fprintf(a.Stdout, containerIntroduction, o.advertiseKafka, name)
		return err
	})
}

const containerIntroduction = `This broker is for development, NOT FOR PRODUCTION.
The owner of the directory at /pki can read its key, and may do everything.

        from the host         from other containers
native  the port for 7420     %[2]s:7420
HTTPS   the port for 7422     %[2]s:7422
Kafka   %-21[1]s %[2]s:9094

If you published 9093 as another port, add: --advertise-kafka 127.0.0.1:PORT
The directory contains me.crt, me.key, roots.crt, kafka.properties (Java) and kcat.conf.
For the CLI and the libraries, set WAXWING_CONFIG_DIR to the directory.
`

// configureContainer returns the broker's configuration, and saves it for the image's health check.
func (f *Files) configureContainer(name, hostKafka string, verbose bool) (*config.Config, error) {
	listen := ":" + cli.ClientPort
	self := launch.Node{ID: NodeName, Client: listen, HTTPS: cli.HTTPSAddress(listen),
		Kafka: ":" + strconv.Itoa(kafkaPort)}

	settings := f.Settings(containerDir+"/"+dataDir, self, nil, verbose)
	settings["advertise.client"] = net.JoinHostPort(name, cli.ClientPort)
	settings["advertise.kafka"] = hostKafka

	c, err := config.Load("", noEnv, settings)
	if err != nil {
		return nil, err
	}

	c.ListenSecondKafka = ":" + containersKafkaPort
	c.AdvertiseSecondKafka = net.JoinHostPort(name, containersKafkaPort)
	return c, writeConfig(serve.DevContainerConfig, settings)
}

// hostOfKafka checks the value of --advertise-kafka, and returns its host.
func hostOfKafka(address string) (string, error) {
	host, text, splitErr := net.SplitHostPort(address)
	port, portErr := strconv.ParseUint(text, 10, 16)
	isHost := regexp.MustCompile(`^[\w.:-]+$`).MatchString(host) && !net.ParseIP(host).IsUnspecified()

	if splitErr != nil || portErr != nil || port == 0 || !isHost {
		return "", cli.UsageError("--advertise-kafka %q: give the HOST:PORT at which port 9093 is published, such as "+
			"127.0.0.1:19093", address)
	}
	return host, nil
}

// containerName returns the name by which other containers reach this one. A container does not know its --name, and
// its default host name is a random ID.
func containerName() (string, error) {
	name, err := os.Hostname()
	if err != nil {
		return "", fmt.Errorf("read the host name: %w", err)
	}

	if regexp.MustCompile(`^[0-9a-f]{12}$`).MatchString(name) {
		return "waxwing", nil
	}
	return strings.ToLower(name), nil
}

// checkMounts requires the image's two folders, and that they differ.
func checkMounts() error {
	for _, dir := range []string{dataMount, clientMount} {
		if _, err := os.Stat(dir); err != nil {
			return cli.UsageError("--container is for Waxwing's image: %w; see docs/guides/docker.md", err)
		}
	}

	if cli.SameFile(dataMount, clientMount) {
		return cli.UsageError("%s and %s are the same directory, which would expose the CA's keys to clients; mount two "+
			"separate directories",
			dataMount, clientMount)
	}
	return nil
}

// explainPermission says what to do if the container's user may not write to a folder.
func explainPermission(err error) error {
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("%w; user %d must be able to write to %s and %s: use 'docker run -u 0', and with SELinux add "+
			"':z' to -v", err, os.Geteuid(), clientMount, dataMount)
	}
	return err
}
