package clients

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// clientReleases are the releases of one client that the nightly suite runs.
type clientReleases struct {
	name     string // in the names of tests
	title    string // in docs/reference/kafka.md
	versions []string
	install  func(t *testing.T, version string) library
}

// releases has the last patch of each minor release of Java's client and of confluent-kafka-python, whose wheels
// contain the librdkafka of about the same version. It has at least the two latest releases of the others.
var releases = []clientReleases{
	{"java", "Java", strings.Fields("3.4.1 3.5.2 3.6.2 3.7.2 3.8.1 3.9.2 4.0.2 4.1.2 4.2.2 4.3.2 4.4.0"), javaRelease},
	{"confluent-python", "confluent-kafka-python", strings.Fields(`2.0.2 2.1.1 2.2.0 2.3.0 2.4.0 2.5.3 2.6.1 2.7.0 2.8.2
		2.9.0 2.10.1 2.11.1 2.12.2 2.13.2 2.14.2 2.15.1 2.16.2`), confluentPythonRelease},
	{"confluent-go", "confluent-kafka-go", []string{"2.14.1", "2.16.1"}, confluentGoRelease},
	{"kafka-python", "kafka-python", []string{"2.3.3", "3.0.13"}, kafkaPythonRelease},
	{"aiokafka", "aiokafka", []string{"0.14.0", "0.15.0"}, aiokafkaRelease},
	{"franz-go", "franz-go", []string{"1.22.4", "1.22.5", "1.22.6"}, franzRelease},
	{"sarama", "sarama", []string{"1.62.0", "1.63.0"}, saramaRelease},
	{"kafka-go", "segmentio/kafka-go", []string{"0.4.50", "0.4.51"}, segmentioRelease},
	{"kafkajs", "KafkaJS", []string{"2.2.3", "2.2.4"}, kafkajsRelease},
	{"platformatic", "`@platformatic/kafka`", []string{"2.15.0", "2.20.0"}, platformaticRelease},
}

// TestGuideListsTheTestedReleases requires that the reference's table of clients has exactly the releases that
// TestReleasesFollowANewLeader runs.
func TestGuideListsTheTestedReleases(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/kafka.md")
	if err != nil {
		t.Fatal(err)
	}

	_, table, _ := strings.Cut(string(page), "| Client | Releases tested nightly |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")

	var rows []string
	for _, r := range releases {
		rows = append(rows, "| "+r.title+" | "+strings.Join(r.versions, ", ")+" |")
	}
	if want := strings.Join(rows, "\n"); table != want {
		t.Errorf("the reference lists\n%s\nwant\n%s", table, want)
	}
}

var javaClientVersion = regexp.MustCompile(`(<artifactId>kafka-clients</artifactId>\s*<version>)[^<]+`)

// javaRelease compiles the driver with the pinned client, since older ones lack a class that it names. The class path
// then has only the given release, so that no newer class can stand in.
func javaRelease(t *testing.T, version string) library {
	pinned := java(t)
	if pinned.missing != "" {
		return pinned
	}

	pom, err := os.ReadFile("driver/java/pom.xml")
	if err != nil {
		t.Fatal(err)
	}

	jars, err := apachekafka.Classpath(t.Context(), javaClientVersion.ReplaceAll(pom, []byte("${1}"+version)))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(jars, "kafka-clients-"+version+".jar") {
		t.Fatalf("the class path lacks Java's client %s: %s", version, jars)
	}

	classes, _, _ := strings.Cut(pinned.command[slices.Index(pinned.command, "-cp")+1], ":")
	return library{command: javaDriver(classes, jars), checksEpochs: true}
}

func confluentPythonRelease(t *testing.T, version string) library {
	l := fromPyPI(t, "confluent.py", "confluent-kafka=="+version)
	l.checksEpochs = !strings.HasPrefix(version, "2.0.")
	return l
}

func kafkaPythonRelease(t *testing.T, version string) library {
	return fromPyPI(t, "kafka_python.py", "kafka-python=="+version)
}

func aiokafkaRelease(t *testing.T, version string) library {
	return fromPyPI(t, "aio_kafka.py", "aiokafka=="+version,
		"async-timeout==5.0.1", "packaging==26.4", "typing_extensions==4.16.0")
}

func confluentGoRelease(t *testing.T, version string) library {
	l := library{missing: unlessRuns("gcc", "gcc", "--version"), checksEpochs: true}
	if l.missing == "" {
		const module = "github.com/confluentinc/confluent-kafka-go/v2"
		l.command = []string{buildGoDriver(t, "confluent", module, version, "CGO_ENABLED=1")}
	}
	return l
}

func franzRelease(t *testing.T, version string) library {
	program := buildGoDriver(t, "purego", "github.com/twmb/franz-go", version)
	return library{command: []string{program, "franz-go"}, checksEpochs: true}
}

func saramaRelease(t *testing.T, version string) library {
	return library{command: []string{buildGoDriver(t, "purego", "github.com/IBM/sarama", version), "sarama"}}
}

func segmentioRelease(t *testing.T, version string) library {
	return library{command: []string{buildGoDriver(t, "purego", "github.com/segmentio/kafka-go", version), "kafka-go"}}
}

// buildGoDriver builds a driver with another version of a module than go.mod has, and returns its path.
func buildGoDriver(t *testing.T, name, module, version string, env ...string) string {
	dir := t.TempDir()
	mustRun(t, "cp", "go.mod", "go.sum", dir)
	modfile := "-modfile=" + filepath.Join(dir, "go.mod")

	// With a mere requirement, another module's requirement could raise the version.
	processtest.Go(t, nil, "mod", "edit", modfile, "-replace="+module+"="+module+"@v"+version)
	processtest.Go(t, env, "build", modfile, "-mod=mod", "-ldflags=-s -w", "-o", dir, "./driver/"+name)
	return filepath.Join(dir, name)
}

func kafkajsRelease(t *testing.T, version string) library {
	return withPackage(t, kafkajs(t), "kafkajs@"+version)
}

func platformaticRelease(t *testing.T, version string) library {
	return withPackage(t, platformatic(t), "@platformatic/kafka@"+version)
}

// withPackage replaces a package of a Node driver. The others keep the versions of its lock file, if they can.
func withPackage(t *testing.T, l library, nameAndVersion string) library {
	if l.missing == "" {
		mustRun(t, "npm", "install", "--prefix", filepath.Dir(l.command[1]), "--ignore-scripts", "--omit=optional",
			"--no-audit", "--prefer-offline", nameAndVersion)
	}
	return l
}
