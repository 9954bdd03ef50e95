package clients

import (
	"fmt"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

const kcat = "kcat"

// kcatFormat talks to kcat, which needs no driver. Records must not contain '|' or a line break.
type kcatFormat struct {
	answers int // kcat reports them in order, without numbers
}

// kcatCommand returns the command line. kcat takes headers, and whether values are null, from there: all records are
// like the sample.
func kcatCommand(job driver.Job, sample driver.Record) []string {
	args := []string{kcat, "-E", "-m", fmt.Sprint(driver.Timeout.Seconds())}
	for key, value := range job.Librdkafka {
		args = append(args, "-X", key+"="+value)
	}

	const format = "%p %o %T %K %S|%k|%s|%h\n"
	switch job.Action {
	case driver.Consume:
		return append(args, "-u", "-f", format, "-C", "-t", job.Topic, "-o", "beginning")
	case driver.Join:
		return append(args, "-u", "-f", format, "-G", job.Topic, job.Topic)
	}

	if !job.Idempotent { // answers are matched to records by counting, so a retry must not be overtaken
		args = append(args, "-X", "max.in.flight=1")
	}

	for _, h := range sample.Headers {
		if h.Value != nil {
			h.Key += "=" + string(h.Value)
		}
		args = append(args, "-H", h.Key)
	}

	if sample.Value == nil {
		args = append(args, "-Z")
	}
	return append(args, "-P", "-t", job.Topic, "-K", "|", "-vvv")
}

func (*kcatFormat) encode(r driver.Record) []byte {
	if r.Key == nil {
		return r.Value
	}
	return slices.Concat(r.Key, []byte("|"), r.Value)
}

func (*kcatFormat) stdout(line string) (e driver.Event) {
	var keyBytes, valueBytes int
	fields := strings.Split(line, "|")
	_, err := fmt.Sscan(fields[0], &e.Partition, &e.Offset, &e.TimeMs, &keyBytes, &valueBytes)
	if err != nil || len(fields) != 4 {
		return e
	}

	e.Kind, e.Key, e.Value = driver.Read, nullIf(keyBytes < 0, fields[1]), nullIf(valueBytes < 0, fields[2])
	for header := range strings.SplitSeq(fields[3], ",") {
		if key, value, ok := strings.Cut(header, "="); ok {
			e.Headers = append(e.Headers, driver.Header{Key: key, Value: nullIf(value == "NULL", value)})
		}
	}
	return e
}

func (k *kcatFormat) stderr(line string) (e driver.Event) {
	_, err := fmt.Sscanf(line, "%% Message delivered to partition %d (offset %d)", &e.Partition, &e.Offset)
	switch {
	case strings.Contains(line, "% ERROR"):
		return driver.Event{Kind: driver.Failed, Error: line}
	case strings.HasPrefix(line, "% Delivery failed"):
		e.Error = line
	case err != nil:
		return e
	}

	e.Kind, e.Number = driver.Answer, k.answers
	k.answers++
	return e
}

func nullIf(null bool, text string) []byte {
	if null {
		return nil
	}
	return []byte(text)
}
