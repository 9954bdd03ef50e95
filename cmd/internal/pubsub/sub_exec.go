package pubsub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/recordjson"
)

// headerEnvBytes limits the size of all headers in a command's environment.
const headerEnvBytes = 32 << 10

// run runs the command for a record. The exit code decides between ack and nack.
func run(ctx context.Context, a *cli.App, command string, d *client.Delivery) {
	c := exec.CommandContext(ctx, "sh", "-c", command)
	c.Stdin, c.Stdout, c.Stderr = bytes.NewReader(d.Body), a.Stdout, a.Stderr
	c.Env = append(os.Environ(), "WAXWING_TOPIC="+d.Topic, "WAXWING_PARTITION="+strconv.FormatUint(uint64(d.Partition),
		10), "WAXWING_OFFSET="+strconv.FormatInt(d.Offset, 10),
		"WAXWING_ATTEMPT="+strconv.FormatUint(d.Attempt, 10), "WAXWING_PUBLISHER="+d.Publisher)
	c.Env = append(c.Env, "WAXWING_TOMBSTONE="+strconv.FormatBool(d.Body == nil))
	if !d.EventTime.IsZero() {
		c.Env = append(c.Env, fmt.Sprint("WAXWING_EVENT_TIME=", recordjson.FormatEventTime(d.EventTime)))
	}
	c.Env = append(c.Env, headerEnv(d.Headers)...)
	stop := d.KeepAlive() // the command may take longer than the group's acknowledgement time
	err := c.Run()
	stop()
	if err != nil {
		a.Infof("record %d of %s: %v", d.Offset, d.Topic, fmt.Errorf("%s: %w", command, err))
		d.Nack()
		return
	}
	if err := d.AckSync(context.WithoutCancel(ctx)); errors.Is(err, client.ErrStaleDelivery) {
		a.Infof("record %d of %s: acknowledged too late; it is delivered again", d.Offset, d.Topic)
	}
}

// headerEnv converts headers into environment variables. The variable is WAXWING_HEADER_ and the header's name in
// capitals, with _ for everything but ASCII letters and digits. If two headers map to the same variable, the first one
// wins. It omits values that are nil or contain a NUL byte, and headers that do not fit into headerEnvBytes.
func headerEnv(headers []client.Header) (env []string) {
	seen, left := map[string]bool{}, headerEnvBytes
	for _, h := range headers {
		name := "WAXWING_HEADER_" + strings.Map(func(r rune) rune {
			switch {
			case r >= 'a' && r <= 'z':
				return r - 'a' + 'A'
			case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
				return r
			}
			return '_'
		}, h.Name)
		size := len(name) + len(h.Value) + 2
		if seen[name] || size > left || h.Value == nil || bytes.ContainsRune(h.Value, 0) {
			continue
		}
		seen[name], left = true, left-size
		env = append(env, name+"="+string(h.Value))
	}
	return env
}
