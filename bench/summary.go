package bench

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/waxwing-mq/waxwing/internal/tlsbench"
)

var reuseNames = map[tlsbench.Reuse]string{tlsbench.None: "full handshake for each record",
	tlsbench.Ticket: "resumed handshake for each record", tlsbench.Conn: "kept connection"}

var summaryColumns = [][2]string{{"message rate", "records/s"}, {"latency p50", "p50 ms"}, {"latency p99", "p99 ms"},
	{"server CPU", "broker CPU us"}}

// WriteSummary shows how much faster resumed sessions and kept connections are, from a result of Handshake. For each
// key exchange it writes a row for each way to publish, and one sentence. The lines fit 100 columns, unless the
// verification has failed or a limit was reached.
func (r *Result) WriteSummary(w io.Writer, exchanges []tlsbench.Kex) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows := map[string]*spreadRow{}
	for _, row := range r.spreads() {
		rows[row.name] = row
	}

	fmt.Fprintf(t, "Target: %s\n\n", r.Conditions.Target)
	for _, kex := range exchanges {
		fmt.Fprintf(t, "%d clients, key exchange %s", r.Conditions.Conns, kex)
		for _, c := range summaryColumns {
			fmt.Fprintf(t, "\t%13s", c[1])
		}

		rates := map[tlsbench.Reuse]float64{}
		for _, reuse := range []tlsbench.Reuse{tlsbench.None, tlsbench.Ticket, tlsbench.Conn} {
			row := rows[modeName(jobPublish, kex, reuse)]
			if row == nil {
				continue
			}

			fmt.Fprintf(t, "\n%s", reuseNames[reuse])
			for _, c := range summaryColumns {
				fmt.Fprintf(t, "\t%13s", row.cell(c[0]))
			}

			// A capped rate says nothing about the cost of a handshake, so it is not compared.
			if len(row.limits) > 0 {
				fmt.Fprint(t, "  ", row.cappedBy())
				continue
			}
			rates[reuse] = row.find("message rate").Median
		}
		fmt.Fprintf(t, "\n\n%s", describeSpeedup(rates))
	}

	fmt.Fprintf(t, "Verified: %s\n", strings.ReplaceAll(r.verdict(), "; ", ";\n"))
	return t.Flush()
}

// describeSpeedup compares the rates with that of full handshakes. It returns "" if there is nothing to compare.
func describeSpeedup(rates map[tlsbench.Reuse]float64) string {
	full := rates[tlsbench.None]
	resumed := rates[tlsbench.Ticket]
	kept := rates[tlsbench.Conn]
	switch {
	case full == 0 || resumed == 0 && kept == 0:
		return ""
	case kept == 0:
		return fmt.Sprintf("Resuming gives %.1f times the rate of full handshakes.\n\n", resumed/full)
	case resumed == 0:
		return fmt.Sprintf("Keeping the connection gives %.1f times the rate of full handshakes.\n\n", kept/full)
	}

	return fmt.Sprintf("Resuming gives %.1f times the rate of full handshakes, and keeping the connection %.1f times.\n\n",
		resumed/full, kept/full)
}
