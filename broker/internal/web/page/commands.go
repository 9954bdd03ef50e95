package page

import (
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/search"
)

// readCommands returns shell commands for waxwing and for curl that read exactly the listed records. Only offsets can
// say that, so each partition needs a read of its own. q is the search that has found the records.
func readCommands(host, name string, q search.Query, rows []recordRow) []string {
	if len(rows) == 0 {
		return nil
	}

	offsets := map[uint32][]int64{}
	for _, row := range rows {
		offsets[row.Partition] = append(offsets[row.Partition], row.Offset)
	}

	params := url.Values{"header": q.Headers}
	if q.Key != nil {
		params.Set("key", *q.Key)
	}
	if q.Text != "" {
		params.Set("text", q.Text)
	}

	var arguments strings.Builder
	for _, param := range slices.Sorted(maps.Keys(params)) {
		flag := param
		if param == "key" { // --key is the private key.
			flag = "record-key"
		}
		for _, value := range params[param] {
			fmt.Fprintf(&arguments, "--%s %s ", flag, shellQuote(value))
		}
	}
	if strings.HasPrefix(name, "-") { // The name would be read as a flag.
		arguments.WriteString("-- ")
	}

	var subs []string
	curl := []string{"curl --cert me.crt --key me.key --cacert roots.crt"}
	for _, partition := range slices.Sorted(maps.Keys(offsets)) {
		from := slices.Min(offsets[partition])
		count := len(offsets[partition])
		subs = append(subs, fmt.Sprintf("waxwing sub --from %d -n %d --partition %d --stop-at-end %s%s", from, count,
			partition, arguments.String(), name))

		params.Set("partition", fmt.Sprint(partition))
		params.Set("from", strconv.FormatInt(from, 10))
		params.Set("limit", strconv.Itoa(count))
		curl = append(curl, shellQuote("https://"+host+"/v1/topics/"+name+"/records?"+params.Encode()))
	}

	return []string{strings.Join(subs, "\n"), strings.Join(curl, " \\\n  ")}
}

// unquotable matches what shells treat differently within single quotes: a quote, and backslashes before one, before
// the end or before each other.
var unquotable = regexp.MustCompile(`\\*'|\\{2,}|\\$`)

// shellQuote makes one word of a text. Control characters would act in a terminal even inside quotes, so they become
// the escapes that a search understands.
func shellQuote(text string) string {
	shown := oneLine([]byte(text), 8*len(text))
	inDoubleQuotes := func(part string) string { return `'"` + strings.ReplaceAll(part, `\`, `\\`) + `"'` }
	return "'" + unquotable.ReplaceAllStringFunc(shown, inDoubleQuotes) + "'"
}
