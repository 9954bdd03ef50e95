package bench

import (
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// resultVersion is the version of the JSON form.
const resultVersion = 1

// Result is the result of a bench with its conditions.
type Result struct {
	Version     int         `json:"version"`
	Scenario    Scenario    `json:"scenario"`
	Conditions  Conditions  `json:"conditions"`
	Began       time.Time   `json:"began"`
	Runs        []RunResult `json:"runs"`
	Interrupted bool        `json:"interrupted,omitempty"` // interrupted before the end
}

// RunResult is the result of one run. Most scenarios have one row; Handshake has one for each mode.
type RunResult struct {
	Rows     []Row        `json:"rows"`
	Verified Verification `json:"verified"`
}

// Row holds the figures of one mode.
type Row struct {
	Name    string   `json:"name"`
	Figures []Figure `json:"figures"`

	// CappedBy names the configured limits that were reached. The figures then show such a limit, and not how fast the
	// brokers are.
	CappedBy []string `json:"capped_by,omitempty"`

	label      string                             // for people, if Name is made of the values of flags
	histograms map[string]*hdrhistogram.Histogram // by kind
}

// Figure is one number.
type Figure struct {
	Name  string  `json:"name"`
	Unit  string  `json:"unit"`
	Value float64 `json:"value"`
}

// title returns the scenario, for a group with the number of members.
func (r *Result) title() string {
	if k := &r.Conditions; k.Hold > 0 {
		return fmt.Sprintf("%s, group of %d", r.Scenario, k.Members)
	}
	return string(r.Scenario)
}

// Get returns a figure by name.
func (r *Row) Get(name string) (Figure, bool) {
	for _, f := range r.Figures {
		if f.Name == name {
			return f, true
		}
	}
	return Figure{}, false
}
