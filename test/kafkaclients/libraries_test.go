package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// library is a Kafka client: a column of the matrix.
type library struct {
	name    string
	command []string          // the driver
	lacks   map[string]string // the cells that the client cannot do with any broker, and why
	missing string            // the Debian packages to install, if this machine cannot run the client
	rereads bool              // it reads only in a group, so after an error it goes back to the committed offset

	checksEpochs bool // it notices a restore without a group (KIP-320)
	commitsAlone bool // if its group has forgotten it, it commits its position as if it were no member

	staysAtLeader bool // kafka.spread_reads sends it to no follower

	hasBothProtocols bool // it has the consumer protocol (KIP-848), and its driver has driver.Transform
	consumerProtocol bool // its members use that protocol in this column
}

// python is the interpreter that sees Debian's packages.
const python = "/usr/bin/python3"

const commitsRecords = "the client commits the offset after the last record that its program got, not its position"

// transactions stands in library.lacks for all cells whose name has the word "transaction".
const transactions = "transactions"

// libraries builds the drivers.
func libraries(t *testing.T) []library {
	dir := t.TempDir()
	purego := filepath.Join(dir, "purego")
	processtest.Go(t, nil, "build", "-ldflags=-s -w", "-o", dir, "./driver/purego")
	gcc := unlessRuns("gcc", "gcc", "--version")
	if gcc == "" {
		processtest.Go(t, []string{"CGO_ENABLED=1"}, "build", "-ldflags=-s -w", "-o", dir, "./driver/confluent")
	}

	// kcat and confluent-kafka-python share the system's librdkafka. A missing kcat is reported below.
	version, _ := exec.Command(kcat, "-V").Output()
	isOld := regexp.MustCompile(`librdkafka (1|2\.0)\.`).Match(version)

	return []library{
		{name: kcat, missing: unlessRuns("kcat", kcat, "-V"), staysAtLeader: isOld,
			lacks: map[string]string{"timestamp": "kcat cannot set a timestamp",
				"transaction": "kcat has one transaction for all its input, without offsets"}},
		{name: "confluent-kafka-python", command: []string{python, "-B", "driver/python/confluent.py"},
			missing: unlessRuns("python3-confluent-kafka", python, "-c", "import confluent_kafka"), staysAtLeader: isOld},
		{name: "kafka-python", command: []string{python, "-B", "driver/python/kafka_python.py"}, staysAtLeader: true,
			missing: unlessRuns("python3-kafka python3-snappy python3-lz4 python3-zstandard",
				python, "-c", "import kafka, snappy, lz4, zstandard"),
			lacks: map[string]string{
				"idempotent":      "kafka-python 2.0 has no idempotent producer",
				"denied-metadata": "kafka-python 2.0 drops the error of its only topic and waits for max_block_ms",
				transactions:      "kafka-python 2.0 has no transactions",
				"null-header":     "kafka-python 2.0 refuses to send a header without a value"}},
		{name: "franz-go", command: []string{purego, "franz-go"}, lacks: map[string]string{"no-lag": commitsRecords},
			checksEpochs: true, hasBothProtocols: true},
		{name: "sarama", command: []string{purego, "sarama"}, lacks: map[string]string{"no-lag": commitsRecords},
			staysAtLeader: true},
		{name: "kafka-go", command: []string{purego, "kafka-go"}, staysAtLeader: true,
			lacks: map[string]string{
				"idempotent":      "the Writer of kafka-go is not idempotent",
				"no-lag":          commitsRecords,
				"empty-value":     "the Reader of kafka-go returns nil for an empty value",
				"denied-metadata": "the Writer of kafka-go reports a topic that it may not see as unknown",
				transactions:      "the Writer of kafka-go has no transactions"}},
		{name: "confluent-kafka-go", command: []string{filepath.Join(dir, "confluent")}, missing: gcc,
			checksEpochs: true, hasBothProtocols: true},
	}
}

// fetchedLibraries are the clients that neither Debian nor Go provides. The folders of their drivers pin the versions.
func fetchedLibraries(t *testing.T) []library { return []library{java(t), aiokafka(t), kafkajs(t)} }

// java has these jars in its class path, too.
func java(t *testing.T, jars ...string) library {
	l := library{name: "java", checksEpochs: true, hasBothProtocols: true}
	if apachekafka.Need() != nil {
		l.missing = "default-jdk-headless maven"
		return l
	}

	classpath, err := apachekafka.Compile(t.Context(), "driver/java", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	l.command = javaDriver(append(jars, classpath)...)
	return l
}

func javaDriver(classpath ...string) []string {
	return slices.Concat([]string{"java"}, apachekafka.QuickJVM,
		[]string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", strings.Join(classpath, ":"), "Driver"})
}

func aiokafka(t *testing.T) library {
	l := fromPyPI(t, "aio_kafka.py", "-r", "driver/python/requirements.txt")
	l.name = "aiokafka"
	l.commitsAlone = true
	l.staysAtLeader = true
	return l
}

// fromPyPI returns a Python driver, with the packages that the arguments of pip name.
func fromPyPI(t *testing.T, script string, packages ...string) library {
	dir := t.TempDir()
	l := library{missing: unlessRuns("python3-pip", python, "-m", "pip", "--version"),
		command: []string{"env", "PYTHONPATH=" + dir, python, "-B", "driver/python/" + script}}
	if l.missing != "" {
		return l
	}

	cache, err := os.UserCacheDir() // as with Maven and npm, only the first run needs a network
	if err != nil {
		t.Fatal(err)
	}

	// Built from source, confluent-kafka would use the system's librdkafka instead of its own.
	packages = append([]string{"--no-deps", "--only-binary=:all:"}, packages...)
	wheels := filepath.Join(cache, "waxwing-wheels")
	install := []string{"-m", "pip", "install", "--no-index", "--find-links", wheels, "--target", dir}
	install = append(install, packages...)
	if exec.CommandContext(t.Context(), python, install...).Run() != nil {
		mustRun(t, python, append([]string{"-m", "pip", "download", "--dest", wheels}, packages...)...)
		mustRun(t, python, install...)
	}
	return l
}

func kafkajs(t *testing.T) library {
	const codec = "KafkaJS only has gzip"
	dir := copyOf(t, "driver/node")
	l := library{name: "kafkajs", command: []string{"node", filepath.Join(dir, "driver.js")}, rereads: true,
		missing: unlessRuns("nodejs npm", "npm", "--version"), staysAtLeader: true,
		lacks: map[string]string{"snappy": codec, "lz4": codec, "zstd": codec, "no-lag": commitsRecords,
			"null-header":        "KafkaJS cannot send a header without a value",
			"transaction":        "KafkaJS reads only in the group whose offsets this row sets",
			"denied-transaction": "KafkaJS retries every error of FindCoordinator and then reports one of its own"}}
	if l.missing == "" {
		mustRun(t, "npm", "ci", "--prefix", dir, "--ignore-scripts", "--no-audit", "--prefer-offline")
	}
	return l
}

// platformatic is no column of the matrix: its driver can only produce and join a group.
func platformatic(t *testing.T) library {
	dir := copyOf(t, "driver/platformatic")
	l := library{name: "platformatic", command: []string{"node", filepath.Join(dir, "driver.js")},
		missing: unlessRuns("nodejs npm", "npm", "--version")}
	if l.missing == "" {
		mustRun(t, "npm", "ci", "--prefix", dir, "--ignore-scripts", "--omit=optional", "--no-audit", "--prefer-offline")
	}
	return l
}

// copyOf returns a copy of a folder, in which a build may leave its files.
func copyOf(t *testing.T, folder string) string {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(folder)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func mustRun(t *testing.T, command string, args ...string) {
	if out, err := exec.CommandContext(t.Context(), command, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", command, args, err, out)
	}
}

// unlessRuns returns packages if the command fails.
func unlessRuns(packages, command string, args ...string) string {
	if exec.Command(command, args...).Run() != nil {
		return packages
	}
	return ""
}

func (l library) hasIdempotence() bool { return l.lacks["idempotent"] == "" }

// need skips a cell that the client cannot run. In CI no client may be missing.
func (l library) need(t *testing.T, cell string) {
	switch {
	case l.lacks[cell] != "":
		t.Skip(l.lacks[cell])
	case l.lacks[transactions] != "" && strings.Contains(cell, "transaction"):
		t.Skip(l.lacks[transactions])
	case l.missing != "" && os.Getenv("CI") != "":
		t.Fatalf(".ci/install must install %s", l.missing)
	case l.missing != "":
		t.Skipf("needs the Debian packages %s", l.missing)
	}
}

// librdkafka returns the properties for a job.
func librdkafka(job driver.Job) map[string]string {
	timeout, interval := fmt.Sprint(driver.Timeout.Milliseconds()), fmt.Sprint(driver.Interval.Milliseconds())
	p := map[string]string{"bootstrap.servers": strings.Join(job.Brokers, ","), "security.protocol": "ssl",
		"ssl.ca.location": job.CA, "ssl.certificate.location": job.Cert, "ssl.key.location": job.Key}
	if job.Defaults {
		if job.Action == driver.Join {
			p["group.id"] = job.Topic
			p["auto.offset.reset"] = "earliest"
		}
		return p
	}

	p["api.version.request.timeout.ms"] = timeout
	switch job.Action {
	case driver.Produce:
		p["compression.codec"], p["enable.idempotence"] = job.Compression, fmt.Sprint(job.Idempotent)
	case driver.Consume:
		p["group.id"], p["enable.auto.commit"] = job.Topic, "false" // the libraries need a group even to assign
		if job.Rack != "" {
			p["client.rack"] = job.Rack
		}
		if job.Strict {
			p["auto.offset.reset"] = "earliest" // A reset to the end might skip nothing, and pass unseen.
		}
	case driver.Join:
		p["group.id"] = job.Topic
		if !job.DefaultReset {
			p["auto.offset.reset"] = "earliest"
		}
		p["auto.commit.interval.ms"] = interval
		if job.ConsumerProtocol {
			p["group.protocol"] = "consumer"
		} else {
			p["session.timeout.ms"] = fmt.Sprint(job.SessionTimeoutMs)
			p["heartbeat.interval.ms"] = interval
		}
		if job.GroupInstanceID != "" {
			p["group.instance.id"] = job.GroupInstanceID
		}
		if job.SessionTimeoutMs > driver.Timeout.Milliseconds() { // librdkafka refuses an interval below the session.
			p["max.poll.interval.ms"] = fmt.Sprint(job.SessionTimeoutMs)
		}
		if job.Range {
			p["group.remote.assignor"] = "range"
		}
	case driver.Transact:
		p["transactional.id"], p["transaction.timeout.ms"] = job.Topic, timeout
	case driver.Transform: // for its consumer and its producer
		job.Action = driver.Join
		p = librdkafka(job)
		p["enable.auto.commit"], p["transactional.id"] = "false", job.TransactionalID
		p["transaction.timeout.ms"] = fmt.Sprint(driver.TransactionTimeout.Milliseconds())
		p["fetch.wait.max.ms"], p["log_level"] = "100", "3"
	}

	return p
}
