package config

import (
	"strconv"

	"go.yaml.in/yaml/v4"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// readVersion checks the version of the file's format. It runs first, because the keys of a newer file would otherwise
// be reported as mistakes.
func (r *configReader) readVersion(root *yaml.Node) error {
	for i := 0; root.Kind == yaml.MappingNode && i+1 < len(root.Content); i += 2 {
		if root.Content[i].Value != versionKey {
			continue
		}

		value := root.Content[i+1]
		version, err := strconv.Atoi(value.Value)
		if err != nil || version < 1 {
			r.problem(value, "%s: expected a number, at least 1", versionKey)
		} else if err := format.Configuration.Check(version); err != nil {
			return cli.UsageError("%s: %w", r.file, err)
		}
		r.version = uint8(version)
	}
	return nil
}

// isFormatKey reports whether a key describes the file's format instead of a setting.
func (r *configReader) isFormatKey(key string) bool {
	return key == versionKey || key == format.TrialField && format.Configuration.HasTrialField(r.version)
}
