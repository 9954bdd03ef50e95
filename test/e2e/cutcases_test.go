package e2e

// commandCase is a command line that connects, and the evidence that it has done its work. In all texts, $N is a name
// that is new in each run, $F is a path with that name, and $ID is the first cell of the setup's last row.
type commandCase struct {
	line  string
	setup string // command lines that run first, separated by semicolons
	input string // the standard input of the line
	check string // a command line that shows the work; without one, the output of the line is the evidence
	shows string // a regular expression that the evidence must match
	lacks string // one that it must not match

	impossible bool   // the broker of the test, a single node, cannot do this, so the exit code must never be 0
	mayRefuse  string // a reason for which the broker may refuse it, depending on the time
	cleanup    string // a command line that removes what a failed line may have left; it may fail, too
}

const (
	withRecords    = "topic create $N; pub $N body -k key -n 2"
	withGroup      = withRecords + "; group create $N $N --max-deliver 1"
	withDeadRecord = withGroup + "; sub -g $N --exec false -n 2"
	withRetry      = withGroup + "; group alter $N --max-deliver 5 --backoff 1h; sub -g $N --exec false -n 1"
	readRecords    = "sub $N --from earliest --stop-at-end -o raw"
	showGroupJSON  = "group show $N -o json"
	newIdentity    = "spiffe://site.example/client/$N"
	withToken      = "token create --identity $N"
	withRevocation = withToken + "; revoke add --identity " + newIdentity
	briefly        = " --msgs 2 --warmup 0s"
	allVerified    = `all \d+ records came`
)

var commandCases = []commandCase{
	{line: "pub $N body", setup: "topic create $N", check: readRecords, shows: `^body\n$`},
	{line: "pub $N --lines", input: "a\nb\n", setup: "topic create $N", check: readRecords, shows: `^a\nb\n$`},
	{line: "pub $N --atomic", input: `{"body":"a"}`, setup: "topic create $N", check: readRecords, shows: `^a\n$`},
	{line: "pub $N body --delay 1h", setup: "topic create $N", check: "schedule ls", shows: "$N"},
	{line: readRecords, setup: withRecords, shows: `^body\nbody\n$`},
	{line: "sub $N --latest-by-key --stop-at-end", setup: withRecords, shows: "body"},
	{line: "sub -g $N -n 2", setup: withRecords + "; group create $N $N", check: showGroupJSON, shows: `"ack_floor": 2`},
	{line: "sub -g $N -n 2 --exec true", setup: withRecords + "; group create $N $N", check: showGroupJSON,
		shows: `"ack_floor": 2`},
	{line: "req echo $N", shows: "$N"},
	{line: "reply a.>.b -n 1", impossible: true},
	{line: "schedule ls", setup: "topic create $N; pub $N body --delay 1h", shows: "$N"},
	{line: "schedule cancel $ID", setup: "topic create $N; pub $N body --delay 1h; schedule ls",
		check: "schedule ls", lacks: "$N"},

	{line: "topic create $N", check: "topic ls", shows: "$N"},
	{line: "topic ls", setup: "topic create $N", shows: "$N"},
	{line: "topic show $N -o json", setup: "topic create $N", shows: "$N"},
	{line: "topic alter $N --max-records 777", setup: "topic create $N", check: "topic show $N -o json", shows: ": 777"},
	{line: "topic protect $N", setup: "topic create $N", check: "topic show $N", shows: `protected\s+yes`},
	{line: "topic unprotect $N", setup: "topic create $N --protected", check: "topic show $N", shows: `protected\s+no`},
	{line: "topic peek $N", setup: withRecords, shows: `(?s)body.*body`},
	{line: "topic purge $N", setup: withRecords, check: readRecords, lacks: "body"},
	{line: "topic detach $N $N", setup: "topic create $N --queue; group create $N $N", check: "topic show $N",
		shows: "no group is attached"},
	{line: "topic rm $N", setup: "topic create $N", check: "topic ls", lacks: "$N"},
	{line: "topic restore $N $F --as $N-copy", setup: withRecords + "; snapshot save $F", check: "topic peek $N-copy",
		shows: `(?s)body.*body`, cleanup: "topic restore $N-copy --abort"},
	{line: "transaction ls -o json", shows: `\[\]`},
	{line: "transaction abort 12345", impossible: true},

	{line: "group create $N $N", setup: "topic create $N", check: "group ls", shows: "$N"},
	{line: "group ls", setup: withGroup, shows: "$N"},
	{line: showGroupJSON, setup: withGroup, shows: "$N"},
	{line: "group alter $N --max-deliver 77", setup: withGroup, check: showGroupJSON, shows: `"max_deliver": 77`},
	{line: "group pause $N", setup: withGroup, check: showGroupJSON, shows: `"paused": true`},
	{line: "group resume $N", setup: withGroup + "; group pause $N", check: showGroupJSON, lacks: `"paused": true`},
	{line: "group reset $N --to latest", setup: withGroup, check: showGroupJSON, shows: `"ack_floor": 2`},
	{line: "group rm $N", setup: withGroup, check: "group ls", lacks: "$N"},
	{line: "dlq ls $N", setup: withDeadRecord, shows: "$N"},
	{line: "dlq peek $N", setup: withDeadRecord, shows: `(?s)body.*body`},
	{line: "dlq replay $N", setup: withDeadRecord, check: "dlq ls $N", lacks: "$N"},
	{line: "dlq purge $N", setup: withDeadRecord, check: "dlq ls $N", lacks: "$N"},

	{line: "record status $N/0@0", setup: withDeadRecord, shows: "dead"},
	{line: "record retry $N $N/0@0", setup: withRetry, check: "record status $N/0@0", shows: "due now"},
	{line: "record set-aside $N $N/0@0", setup: withRetry, check: "record status $N/0@0", shows: "dead"},

	{line: "apply -f -", input: "topics: {$N: {}}\ngroups: {$N: {topics: [$N]}}", check: "group ls", shows: "$N"},
	{line: "export", setup: "topic create $N", shows: "$N"},
	{line: "policy apply -f -", input: "# $N\n" + operatorPolicy, check: "policy show", shows: "$N"},
	{line: "policy show", shows: "bindings"},
	{line: "policy diff -f -", input: "# $N\n" + operatorPolicy, impossible: true},
	{line: "policy explain --action admin", shows: "allow"},

	{line: "revoke add --identity " + newIdentity, setup: withToken, check: "revoke ls", shows: "$N"},
	{line: "revoke ls", setup: withRevocation, shows: "$N"},
	{line: "revoke rm --identity " + newIdentity, setup: withRevocation, check: "revoke ls", lacks: "$N"},
	{line: "token create --identity $N", check: "token ls", shows: "$N"},
	{line: "token ls", setup: "token create --identity $N", shows: "$N"},
	{line: "token rm $ID", setup: "token create --identity $N", check: "token ls", lacks: "$N"},
	{line: "cert enroll --token $ID --dir $F", setup: "token create --identity $N", check: "cert inspect $F/tls.crt",
		shows: "$N"},
	{line: "cert ls", setup: "token create --identity $N; cert enroll --token $ID --dir $F", shows: "$N"},
	{line: "cert renew $F/tls.crt", setup: "token create --identity $N; cert enroll --token $ID --dir $F", shows: "$N",
		mayRefuse: tooManyCertificates},
	{line: "cert revoke $F/tls.crt", setup: "token create --identity $N; cert enroll --token $ID --dir $F",
		check: "cert ls", shows: "$N.*revoked"},
	{line: "pki status $F -o json", setup: "pki init $F --trust-domain site.example", shows: `\]`},
	{line: "pki retire $F --force", setup: "pki init $F --trust-domain site.example; pki rotate $F",
		check: "revoke ls", shows: "retired CA"},

	{line: "snapshot save $F", check: "snapshot verify $F", shows: "n1"},
	{line: "storage status -o json", shows: "n1"},
	{line: "storage verify -o json", shows: `\]`},
	{line: "storage scrub -o json", shows: "sealed"},
	{line: "storage erase", shows: `n1\ttrue`},

	{line: "cluster status", shows: "n1"},
	{line: "cluster members", shows: "n1"},
	{line: "cluster finalize-upgrade 200", impossible: true},
	{line: "cluster accept-clock", shows: "now follows", mayRefuse: "are not ahead"},
	{line: "cluster join n2@127.0.0.1:1", impossible: true},
	{line: "cluster add-host $F n2 --pki $F", setup: "pki init $F --trust-domain site.example", impossible: true},
	{line: "cluster update-hosts $F --pki $F", setup: "pki init $F --trust-domain site.example", impossible: true},
	{line: "cluster replace n2", impossible: true},
	{line: "cluster remove n1", impossible: true},
	{line: "cluster transfer-leader n2", impossible: true},
	{line: "cluster fence", impossible: true},
	{line: "cluster unfence", impossible: true},
	{line: "archive resume", impossible: true},
	{line: "tier give-up missing --offsets 0-1", impossible: true},
	{line: "tier rm OTHER --with-archive", impossible: true},

	{line: "whoami", shows: "client/me"},
	{line: "clients", shows: "client/me"},
	{line: "top", shows: "client/me"},
	{line: "doctor", shows: "client/me"},
	{line: "handshake", shows: "Finished"},
	{line: "healthcheck -c $SITE/n1.yaml --listen-https $HTTPS --page /missing", impossible: true},

	{line: "bench pub --conns 1" + briefly, shows: allVerified},
	{line: "bench sub --conns 1 --duration 1ms" + briefly, shows: allVerified},
	{line: "bench group --members 1 --duration 1ms" + briefly, shows: allVerified},
	{line: "bench e2e --conns 1" + briefly, shows: allVerified},
	{line: "bench latency --conns 1" + briefly, shows: allVerified},
	{line: "bench fanout --conns 1 --members 1" + briefly, shows: allVerified},
	{line: "bench handshake --conns 1 --reuse none" + briefly, shows: allVerified},
	{line: "bench compression --conns 1" + briefly, shows: allVerified},
	{line: "bench jobs --members 1 --duration 10ms", shows: allVerified},
	{line: "bench connections --conns 1", shows: "opened"},
	{line: "bench failover --conns 1" + briefly, impossible: true},
	{line: "bench all --only connections --conns 1 --runs 1 --report $F", check: "bench compare $F/raw.json $F/raw.json",
		shows: "opened"},
}

// commandsWithoutCase are the commands that TestZeroMeansDone leaves out.
var commandsWithoutCase = []string{
	// These connect to no broker.
	"archive keygen", "archive ls", "archive restore", "archive verify", "audit verify", "bench compare", "cert inspect",
	"cert issue", "cluster init", "cluster recover", "config check", "config init", "config show", "context add",
	"context ls", "context rm", "context show", "context use", "pki crl", "pki export", "pki init", "pki rotate",
	"policy check", "policy reset", "revoke reset", "snapshot inspect", "snapshot restore", "snapshot verify",
	"pki add-host", "storage skip-entry", "version",

	// These run brokers of their own.
	"demo", "dev", "serve",

	// These outlast lost connections and run until a signal, so they are never done.
	"cert agent", "ui",
}
