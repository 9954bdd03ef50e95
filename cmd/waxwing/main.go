package main

import (
	"os"

	"github.com/waxwing-mq/waxwing/cmd/internal/root"
)

// version is set by the linker.
var version string

func main() {
	os.Exit(root.Main(version, os.Exit))
}
