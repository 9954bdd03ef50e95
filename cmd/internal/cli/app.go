package cli

import "io"

// App holds what every command shares: input, output, environment and the global flags.
type App struct {
	Version        string // the version of the program
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            func(string) string
	Environ        []string       // as os.Environ; unlike Env, it tells an empty variable from an unset one
	HangUp         func()         // closes all sockets before Exit; nil leaves that to the kernel
	Exit           func(code int) // ends the process at once, for fatal errors only

	Interrupted <-chan struct{} // is closed by a signal to stop, which also ends a question; may be nil

	Args  []string // the command line, without the name of the program
	Flags GlobalFlags
	Work  Work // the kind of command that is running

	AsksOneNode bool // the result of the command depends on the node that answers
	Destroys    bool // the command deletes or replaces something, so its result names the cluster

	cluster        string // the result of NameCluster while WithClient runs
	warnedOfTarget bool
	waiting        *waitingLine
}

// GlobalFlags are the flags that every command accepts. App.AddFlags describes them.
type GlobalFlags struct {
	Context    string
	Servers    []string
	Cert       string
	Key        string
	CA         string
	serverName string

	trustDomain string
	keyMode     string
	workloadAPI string
	discovery   string

	Output  string
	timeout string
	Color   string
	Wide    bool
	Quiet   bool
	Verbose bool
	noInput bool
	yes     bool
}
