package yamlfile

import (
	"bytes"
	"errors"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"

	"github.com/waxwing-mq/waxwing/internal/bom"
)

const (
	depthMax = 64

	// tagBytesMax limits the memory of the tags that a %TAG directive expands.
	tagBytesMax = 32 << 20

	// valuesMax leaves room for about 50,000 topics. A value takes up to 400 bytes of memory.
	valuesMax     = 300_000
	tooManyValues = "the file has more than 300,000 values; split it"
)

// Problem says why a file cannot be parsed.
type Problem struct {
	Line int // from 1, or 0 if the problem has no line
	Text string
}

// Parse returns the documents of a file, or else a problem. Following their aliases takes bounded time.
func Parse(text []byte) ([]yaml.Node, *Problem) {
	text, err := bom.Decode(text)
	if err != nil {
		return nil, &Problem{Text: err.Error()}
	}

	// The parser copies the prefix of a directive into each tag, and that prefix can be most of the file.
	if bytes.Contains(text, []byte("%TAG")) && bytes.Count(text, []byte("!")) > tagBytesMax/len(text) {
		return nil, &Problem{Text: "the directive %TAG is not supported; remove it and its tags"}
	}
	if countIndicators(text) > valuesMax {
		return nil, &Problem{Text: tooManyValues}
	}

	var documents []yaml.Node
	limits := yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthValue(depthMax)))
	if err := yaml.Load(text, &documents, yaml.WithAllDocuments(), limits); err != nil {
		return nil, explain(text, err)
	}

	// An entry of a mapping has two nodes.
	budget := 2 * valuesMax
	for i := range documents {
		if !fits(&documents[i], 0, &budget) {
			return nil, &Problem{Text: "with its aliases expanded, " + tooManyValues}
		}
	}
	return documents, nil
}

// countIndicators counts the characters that can begin a value. The parser has no limit of its own, and would run out
// of memory before its result could be counted.
func countIndicators(text []byte) (count int) {
	for i, c := range text {
		switch c {
		case ',', ':', '[', '{', '?':
			count++
		case '-', '.':
			// Inside a name, these begin neither an item nor a document.
			if i+1 == len(text) || text[i+1] <= ' ' || text[i+1] > '~' {
				count++
			}
		}
	}
	return count
}

// fits takes a node, its children and the targets of its aliases from a budget, and reports whether that was enough.
func fits(n *yaml.Node, depth int, budget *int) bool {
	*budget--

	// An alias can contain itself.
	if *budget < 0 || depth > 4*depthMax {
		return false
	}
	if n.Alias != nil {
		return fits(n.Alias, depth+1, budget)
	}

	for _, child := range n.Content {
		if !fits(child, depth+1, budget) {
			return false
		}
	}
	return true
}

// explain turns an error of the parser into a problem that names the remedy.
func explain(text []byte, err error) *Problem {
	const prefix = "not valid YAML: "

	load, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return &Problem{Text: prefix + err.Error()}
	}

	problem := &Problem{Line: load.Mark.Line, Text: prefix + load.Message}
	line := bytes.TrimLeft(lineOf(text, load.Mark.Line), " ")
	switch {
	case load.Stage == yaml.ReaderStage:
		problem.Text += "; save the file as UTF-8 text"
	case bytes.HasPrefix(line, []byte("\t")):
		problem.Text = prefix + "the line is indented with a tab; use spaces"
	case bytes.HasPrefix(line, []byte("\u00a0")):
		problem.Text = prefix + "the line is indented with a no-break space; use ordinary spaces"
	case load.Stage == yaml.ScannerStage && bytes.ContainsAny(line, "*>"):
		problem.Text += " (patterns that begin with '*' or '>' need quotes)"
	}
	return problem
}

// lineOf returns the line with a number, or nil.
func lineOf(text []byte, number int) []byte {
	for line := range bytes.Lines(text) {
		number--
		if number == 0 {
			return line
		}
	}
	return nil
}
