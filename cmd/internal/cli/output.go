package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// Table is rows of cells with a header. A terminal shows aligned columns. In a pipe, tabs separate the cells, there is
// no header, and sizes are exact.
type Table struct {
	Head     []string
	WidthMax int // a limit besides the width of the terminal; 0 means none

	// Optional has the titles of the columns that a narrow terminal may leave out, the most useful one first. It makes the
	// table a list, which keeps one line for each row. Other tables hide nothing, and take more lines instead.
	Optional []string

	rows [][]any
}

// Add adds a row: strings, numbers, and sizes as Bytes.
func (t *Table) Add(cells ...any) { t.rows = append(t.rows, cells) }

// InsertColumn adds a column after the one with the given title. cell returns its value in each row so far.
func (t *Table) InsertColumn(after, title string, cell func(row int) any) {
	column := slices.Index(t.Head, after) + 1
	t.Head = slices.Insert(t.Head, column, title)
	for i := range t.rows {
		t.rows[i] = slices.Insert(t.rows[i], column, cell(i))
	}
}

// Print prints value as JSON with -o json, and else the table.
func (a *App) Print(value any, t *Table) error {
	if a.Flags.Output == "json" {
		return a.PrintJSON(value)
	}
	if !a.PrintsForPeople() {
		return t.writeFields(a.Stdout)
	}

	text, whole := t.format(a.widthUpTo(t.WidthMax))
	if _, err := io.WriteString(a.Stdout, text); err != nil {
		return err
	}

	if !whole && len(t.rows) > 0 {
		a.Infof("(--wide shows more)")
	}
	return nil
}

// PrintsForPeople reports whether standard output is a terminal, or the user has asked for tables.
func (a *App) PrintsForPeople() bool { return IsTerminal(a.Stdout) || a.Flags.Output == "table" }

// widthUpTo returns the width of standard output, but at most limit. For both, 0 means any width.
func (a *App) widthUpTo(limit int) int {
	if a.Flags.Wide {
		return 0
	}

	columns := width(a.Stdout)
	if columns == 0 || limit == 0 {
		return max(columns, limit)
	}
	return min(columns, limit)
}

// Wrap breaks a line that goes with a table, and indents the rest. In a pipe it stays whole, so that grep finds it.
func (a *App) Wrap(line string, widthMax int) string {
	if !a.PrintsForPeople() {
		return line
	}

	const indent = "  "
	return strings.Join(wrap(line, a.widthUpTo(widthMax)-len(indent)), "\n"+indent)
}

func (t *Table) writeFields(w io.Writer) error {
	for _, r := range t.rows {
		cells := make([]string, len(r))
		for i, c := range r {
			if size, ok := c.(Bytes); ok {
				c = uint64(size)
			}
			cells[i] = cell(c)
		}

		if _, err := fmt.Fprintln(w, strings.Join(cells, "\t")); err != nil {
			return err
		}
	}
	return nil
}

// Widths in a table.
const (
	columnGap    = 2
	wrapMin      = 40 // the last column is wrapped if it has this much room
	shortenedMin = 12 // a list shortens no cell to less
)

// format returns the table for people, and whether that shows all of it. A width of 0 means that any width fits.
func (t *Table) format(width int) (text string, whole bool) {
	if width > 0 && len(t.Optional) > 0 {
		rows, whole := t.fitList(width)
		return align(rows, 0), whole
	}

	text = align(t.printableRows(), width)
	if width > 0 && len(t.Head) > 0 && widest(text) > width {
		text = align(t.vertical(), width)
	}
	return text, true
}

// printableRows returns the header, if there is one, and the rows.
func (t *Table) printableRows() (rows [][]string) {
	if len(t.Head) > 0 {
		rows = append(rows, t.Head)
	}
	for _, r := range t.rows {
		rows = append(rows, printable(r))
	}
	return rows
}

// Lines returns the table as a terminal of the given width shows it. 0 means any width.
func (t *Table) Lines(width int) []string {
	text, _ := t.format(width)
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// vertical returns the layout for narrow terminals: each cell gets a line with its column's title, and an empty line
// separates the rows of the table.
func (t *Table) vertical() (rows [][]string) {
	for n, r := range t.rows {
		if n > 0 {
			rows = append(rows, []string{""})
		}
		for i, c := range printable(r) {
			rows = append(rows, []string{t.Head[i], c})
		}
	}
	return rows
}

// align puts cells into columns, and wraps the last cell of each row.
func align(rows [][]string, width int) string {
	widths := map[int]int{}
	for _, r := range rows {
		for i, c := range r[:len(r)-1] {
			widths[i] = max(widths[i], utf8.RuneCountInString(c)+columnGap)
		}
	}

	var text strings.Builder
	for _, r := range rows {
		indent := 0
		for i, c := range r[:len(r)-1] {
			fmt.Fprintf(&text, "%-*s", widths[i], c)
			indent += widths[i]
		}
		fmt.Fprintln(&text, strings.Join(wrap(r[len(r)-1], width-indent), "\n"+strings.Repeat(" ", indent)))
	}

	return text.String()
}

// wrap breaks a text at spaces. It never breaks a word, so that paths and hashes can be copied.
func wrap(text string, room int) (lines []string) {
	if room < wrapMin {
		return []string{text}
	}
	for word := range strings.SplitSeq(text, " ") {
		if last := len(lines) - 1; last >= 0 && utf8.RuneCountInString(lines[last]+word) < room {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}

func widest(text string) int {
	most := 0
	for line := range strings.Lines(text) {
		most = max(most, utf8.RuneCountInString(strings.TrimRight(line, " \n")))
	}
	return most
}

// width is the number of columns of a terminal, or 0.
func width(stream any) int {
	columns, _ := Size(stream)
	return columns
}

// Size returns the columns and rows of a terminal, or zeros.
func Size(stream any) (columns, rows int) {
	f, ok := FileOf(stream)
	if !ok {
		return 0, 0
	}
	columns, rows, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0, 0
	}
	return columns, rows
}

// printable escapes control characters, which could drive the terminal.
func printable(cells []any) []string {
	out := make([]string, len(cells))
	for i, c := range cells {
		out[i] = cell(c)
	}
	return out
}

func cell(value any) string {
	if d, ok := value.(time.Duration); ok {
		value = units.Duration(d)
	}
	return Printable(fmt.Sprint(value))
}

// Printable escapes unprintable characters.
func Printable(s string) string {
	for _, r := range s {
		if !strconv.IsPrint(r) || r == utf8.RuneError {
			q := strconv.Quote(s)
			return q[1 : len(q)-1]
		}
	}
	return s
}

// PrintJSON prints a value as indented JSON.
func (a *App) PrintJSON(value any) error {
	e := json.NewEncoder(a.Stdout)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	return e.Encode(value)
}

// Infof prints a note for people on standard error, unless -q is set.
func (a *App) Infof(format string, values ...any) {
	if !a.Flags.Quiet {
		a.Warnf(format, values...)
	}
}

// Warnf says on standard error that something was not done as the user asked. -q does not hide that.
//
// A message may repeat text that another tenant has chosen, such as the name of a Kafka group. So Warnf escapes
// everything that could control the terminal, except for line breaks and tabs.
func (a *App) Warnf(format string, values ...any) {
	var text strings.Builder
	for _, r := range fmt.Sprintf(format, values...) {
		if r == '\n' || r == '\t' {
			text.WriteRune(r)
		} else {
			text.WriteString(Printable(string(r)))
		}
	}

	a.eraseWaiting()
	fmt.Fprintln(a.Stderr, text.String())
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	f, ok := FileOf(stream)
	return ok && term.IsTerminal(int(f.Fd()))
}

// CanAsk reports whether a person can answer a question.
func (a *App) CanAsk() bool { return !a.Flags.noInput && IsTerminal(a.Stdin) }

// IsScript reports whether a command may skip a question that it asks only of a person. With --no-input it may not,
// because that flag asks for a failure in the place of a question.
func (a *App) IsScript() bool { return !a.Flags.noInput && !IsTerminal(a.Stdin) }

// ShowStakes prints what the user must know to answer Confirm, escaped as by Warnf. -q hides it only together with -y.
func (a *App) ShowStakes(text string) {
	if !a.Flags.Quiet || !a.Flags.yes {
		a.Warnf("%s", text)
	}
}

// Confirm asks a yes/no question. The default is no. While WithClient runs, the question names the cluster.
func (a *App) Confirm(question string) error {
	if a.cluster != "" {
		question = "On " + a.cluster + ": " + question
		a.Destroys = true
		defer a.beginWaiting(waitingForCluster)
	}
	a.endWaiting()

	switch {
	case a.Flags.yes:
		return nil
	case !a.CanAsk():
		return UsageError("not confirmed: %s (use -y to confirm)", question)
	}

	fmt.Fprintf(a.Stderr, "%s [y/N] ", question)
	answer, err := a.readAnswer()
	if err != nil && err != io.EOF {
		return err
	}
	if answer = strings.ToLower(strings.TrimSpace(answer)); answer == "y" || answer == "yes" {
		return nil
	}
	return &ExitError{ExitFailure, errNotConfirmed}
}

// readAnswer reads a line, unless the command is interrupted first. A read from a terminal cannot be cancelled, so it
// then lasts until the process ends.
func (a *App) readAnswer() (string, error) {
	var line string
	done := make(chan error, 1)

	go func() {
		var err error
		line, err = bufio.NewReader(a.Stdin).ReadString('\n')
		done <- err
	}()

	select {
	case err := <-done:
		return line, err
	case <-a.Interrupted:
		fmt.Fprintln(a.Stderr)
		return "", context.Canceled
	}
}

// FormatTime returns RFC 3339 in UTC with milliseconds, or "-" if there is no time.
func FormatTime(t time.Time) string {
	if t.IsZero() || t.UnixMilli() == 0 {
		return "-"
	}
	return recordjson.FormatTime(t.UnixMilli())
}

// Or returns a cell with a value, or with a text if the value is zero.
func Or[T comparable](value T, text string) any {
	if value == *new(T) {
		return text
	}
	return value
}

// OrDash shows that a cell is empty.
func OrDash[T comparable](value T) any { return Or(value, "-") }

func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
