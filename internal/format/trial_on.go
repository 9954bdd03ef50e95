//go:build nextformats

package format

const trial = 1
