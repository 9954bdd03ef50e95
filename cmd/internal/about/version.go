package about

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// NewVersionCommand returns `waxwing version`, which describes this program and needs no broker.
func NewVersionCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "version", Short: "Show the version", Args: cli.Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			v := map[string]string{"version": a.Version, "go": runtime.Version(),
				"platform": runtime.GOOS + "/" + runtime.GOARCH, "cluster_version_max": fmt.Sprint(format.Latest)}
			if info, ok := debug.ReadBuildInfo(); ok {
				for _, s := range info.Settings {
					if s.Key == "vcs.revision" {
						v["commit"] = s.Value
					}
				}
			}

			// The list gives the rows a fixed order, which the map does not have.
			t := &cli.Table{}
			for _, k := range []string{"version", "commit", "go", "platform", "cluster_version_max"} {
				if v[k] != "" {
					t.Add(k, v[k])
				}
			}
			return a.Print(v, t)
		}}
}
