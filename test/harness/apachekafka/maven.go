package apachekafka

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// POM names Kafka's broker, its Java client and its tools. Version is the one that it names.
//
//go:embed pom.xml
var POM []byte

// Version is that of Kafka.
const Version = "4.4.0"

// QuickJVM are the options of a JVM that starts fast and stays small. They are for tests, never for benchmarks.
var QuickJVM = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"}

// Need returns an error that says what to install, if this machine cannot fetch, compile and run Java programs.
func Need() error {
	for _, command := range []string{"java", "javac", "mvn"} {
		if _, err := exec.LookPath(command); err != nil {
			return fmt.Errorf("there is no %s; apt-get install default-jdk-headless maven", command)
		}
	}
	return nil
}

// Classpath lets Maven fetch the dependencies of a POM into its local repository, and returns their class path.
func Classpath(ctx context.Context, pom []byte) (_ string, err error) {
	dir, err := os.MkdirTemp("", "waxwing-maven-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	if err := os.WriteFile(filepath.Join(dir, "pom.xml"), pom, 0o600); err != nil {
		return "", err
	}

	c := exec.CommandContext(ctx, "mvn", "--batch-mode", "--quiet", "-Dmdep.outputFile=classpath",
		"org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath")
	c.Dir, c.Env = dir, append(os.Environ(), "MAVEN_OPTS=-XX:TieredStopAtLevel=1 "+os.Getenv("MAVEN_OPTS"))
	if out, err := c.CombinedOutput(); err != nil {
		return "", fmt.Errorf("mvn: %w\n%s", err, out)
	}

	path, err := os.ReadFile(filepath.Join(dir, "classpath"))
	return string(path), err
}
