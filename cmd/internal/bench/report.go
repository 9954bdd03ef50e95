package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// reportFiles are the files that --report asks for. Only a folder has raw and chart.
type reportFiles struct{ page, raw, chart string }

// otherFormats are endings with which a user expects a file of that format, and not a folder.
var otherFormats = []string{".csv", ".json", ".md", ".pdf", ".png", ".svg", ".txt"}

// prepareReport creates the folder of a report and checks that its page can be written, so that a mistake does not
// show only after a long measurement.
func prepareReport(path string) (reportFiles, error) {
	ending := strings.ToLower(filepath.Ext(path))
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		ending = ""
	}
	if path == "" || slices.Contains(otherFormats, ending) {
		return reportFiles{}, cli.UsageError("--report %q: specify FILE.html, or a directory for report.html, chart.svg "+
			"and raw.json", path)
	}

	files := reportFiles{page: path}
	if ending != ".html" && ending != ".htm" {
		files.page = filepath.Join(path, "report.html")
		files.raw = filepath.Join(path, "raw.json")
		files.chart = filepath.Join(path, "chart.svg")
	}

	if err := prepareFile(files.page); err != nil {
		return reportFiles{}, cli.UsageError("--report: %w; choose a place where you can write", err)
	}
	return files, nil
}

// prepareFile creates the folder of a file, and checks that the file can be written. An existing file stays as it is.
func prepareFile(name string) error {
	if err := safefile.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}

	isNew := !exists(name)

	file, err := safefile.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	if isNew {
		return errors.Join(file.Close(), safefile.Remove(name))
	}
	return file.Close()
}

// write writes the files, if there are any, and names them.
func (f reportFiles) write(a *cli.App, report bench.Report) error {
	if f.page == "" {
		return nil
	}

	// A mistyped address must not cost the results of an earlier run.
	if len(report.Results()) == 0 && (exists(f.page) || exists(f.raw)) {
		a.Warnf("nothing was measured, so the earlier report stays as it is")
		return nil
	}

	page, err := report.Page()
	if err != nil {
		return fmt.Errorf("--report: %w", err)
	}

	err = writeReportFile(a, f.page, page)
	if err != nil || f.raw == "" || len(report.Results()) == 0 {
		return err
	}

	raw, err := json.MarshalIndent(report.Results(), "", "  ")
	if err != nil {
		return fmt.Errorf("--report: %w", err)
	}
	if err := writeReportFile(a, f.raw, append(raw, '\n')); err != nil {
		return err
	}

	chart := report.Chart()
	if chart != "" {
		return writeReportFile(a, f.chart, []byte(chart))
	}

	// The chart of an earlier report must not pass for a result of this one.
	err = safefile.Remove(f.chart)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return !errors.Is(err, fs.ErrNotExist)
}

func writeReportFile(a *cli.App, name string, content []byte) error {
	if err := safefile.WriteFile(name, content, 0o644); err != nil {
		return fmt.Errorf("--report: %w", err)
	}

	a.Infof("wrote %s", name)
	return nil
}
