package apachekafka

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// Compile fetches the dependencies in a folder's pom.xml, and compiles its Java files, if any, into the folder classes.
// It returns the class path of the program.
func Compile(ctx context.Context, dir, classes string) (string, error) {
	pom, err := os.ReadFile(filepath.Join(dir, "pom.xml"))
	if err != nil {
		return "", err
	}

	classpath, err := Classpath(ctx, pom)
	if err != nil {
		return "", err
	}

	sources, err := filepath.Glob(filepath.Join(dir, "*.java"))
	if len(sources) == 0 {
		return classpath, err
	}

	args := slices.Concat([]string{"-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", classpath, "-d", classes}, sources)
	if out, err := exec.CommandContext(ctx, "javac", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("javac: %w\n%s", err, out)
	}
	return classes + string(os.PathListSeparator) + classpath, nil
}
