package serve

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
)

// DevContainerConfig is where `waxwing dev --container` saves its configuration.
const DevContainerConfig = "/data/dev/dev.yaml"

// checkContainer is the image's health check. An image has only one, but runs every command, so the check follows from
// the arguments of the container's first process. c is the command healthcheck, and f has its flags.
func checkContainer(c *cobra.Command, a *cli.App, f *config.Flags) error {
	line, err := os.ReadFile("/proc/1/cmdline")
	if err != nil {
		return fmt.Errorf("--container: %w", err)
	}

	// With `docker run --init`, another program comes first.
	args := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")
	program := slices.IndexFunc(args, func(arg string) bool { return path.Base(arg) == "waxwing" })
	if program < 0 {
		return fmt.Errorf("the container runs %s, not waxwing; give it the health check 'waxwing healthcheck -c FILE'",
			args[0])
	}

	running, flags, err := c.Root().Find(args[program+1:])
	if err != nil {
		return err
	}

	switch running.Name() {
	case "dev":
		if !slices.Contains(flags, "--container") && !slices.Contains(flags, "--container=true") {
			break
		}

		conf, err := config.Load(DevContainerConfig, func(string) string { return "" }, nil)
		if err != nil {
			return fmt.Errorf("'waxwing dev --container' has not started: %w", err)
		}
		return healthcheck(c.Context(), a, conf, "/readyz")

	case "serve":
		if err := c.ParseFlags(flags); err != nil { // Both commands have the same flags.
			return err
		}

		conf, err := f.Load(a.Env)
		if err != nil || conf.ListenHTTPS == "" {
			return err
		}

		// Some engines restart an unhealthy container, which does not help a node that waits for the others.
		return healthcheck(c.Context(), a, conf, "/livez")
	}

	return nil // Other commands are healthy while they run.
}
