package main

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
)

// filesURL and a tag lead to the files of a release.
const filesURL = "https://github.com/waxwing-mq/waxwing/blob/"

// libraries are built with the tools of their language: script runs in a copy of dir, and writes to $OUT.
var libraries = map[string]struct{ dir, script string }{
	"python": {"client/python", `python3 -m pip wheel --quiet --disable-pip-version-check --no-deps -w "$OUT" .`},
	"npm": {"client/typescript",
		`npm ci --silent --ignore-scripts --no-audit --no-fund && npm pack --silent --pack-destination "$OUT"`},
	"java": {"client/java", `for module in client starter; do
			mkdir -p $module/src/main/resources/META-INF && cp LICENSE $module/src/main/resources/META-INF
		done
		mvn -B -q -Prelease -pl client,starter -Dmaven.test.skip -Dproject.build.outputTimestamp="$SOURCE_DATE_EPOCH" \
			package >&2
		cp client/target/waxwing-*.jar client/target/*.pom starter/target/waxwing-*.jar starter/target/*.pom "$OUT"`},
	"kafka": {"contrib/kafka-java", `mkdir -p src/main/resources/META-INF && cp LICENSE src/main/resources/META-INF &&
		mvn -B -q -Dmaven.test.skip -Dproject.build.outputTimestamp="$SOURCE_DATE_EPOCH" package >&2 &&
		cp target/waxwing-kafka.jar "$OUT/waxwing-kafka-$VERSION.jar"`},
}

// writeLibrary builds a client library from a copy of its tracked files, into which the release's version is written.
func (r *release) writeLibrary(name string) error {
	library, ok := libraries[name]
	if !ok {
		return fmt.Errorf("there is no library %q; choose among python, npm, java and kafka", name)
	}

	files, err := readTracked(r.version, library.dir)
	licence, licenceErr := os.ReadFile("LICENSE")
	out, outErr := filepath.Abs(r.out)
	files = append(files, file{name: library.dir + "/LICENSE", data: licence})
	if err := cmp.Or(err, licenceErr, outErr); err != nil {
		return err
	}

	// A package index shows the README on its own, where links into the repository would lead nowhere.
	for i, f := range files {
		if f.name == library.dir+"/README.md" {
			files[i].data = bytes.ReplaceAll(f.data, []byte("](../../"), []byte("]("+filesURL+"v"+r.version+"/"))
		}
	}

	err = writeTree(r.work, files)
	if err != nil {
		return err
	}

	// The fixed time and time zone keep the files reproducible.
	env := []string{"OUT=" + out, "VERSION=" + r.version, "TZ=UTC", fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix()),
		"DIR=" + filepath.Join(r.work, library.dir)}
	if _, err := output(env, "sh", "-ec", `cd "$DIR"; `+library.script); err != nil {
		return fmt.Errorf("%w; install its tools, or leave out %s with LIBRARIES", err, name)
	}
	return nil
}
