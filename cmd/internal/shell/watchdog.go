package shell

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

const (
	// watchdogScript reads the ID of a session, and kills it as signalSession does when its input ends. It ignores the
	// signals that a service manager sends to all processes at once. In a stat file, the program's name is followed by
	// state, parent, process group and session.
	watchdogScript = `trap '' HUP INT TERM; read -r session || exit; read -r _; kill -s KILL -- "-$session"
for file in /proc/[0-9]*/stat; do
	read -r stat <"$file" || continue
	set -- ${stat##*") "}
	[ "$4" = "$session" ] && [ "$3" -gt 1 ] && kill -s KILL -- "-$3"
done`

	// announceSession precedes each command. The command tells the watchdog its own ID, so that there is no moment in
	// which it runs unwatched.
	announceSession = `echo $$ >&3; exec 3>&-; `
)

// watchdog is a process that kills a command when this program ends. It reads from a pipe, which the kernel closes
// however the program ends. Pdeathsig would reach only the shell, and exists only on some systems.
type watchdog struct {
	process *exec.Cmd
	pipe    *os.File // the end for writing
}

func startWatchdog() (*watchdog, error) {
	input, pipe, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start a shell: %w", err)
	}
	defer input.Close()

	process := exec.Command("sh", "-c", watchdogScript)
	process.Stdin = input
	process.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := process.Start(); err != nil {
		return nil, fmt.Errorf("start a shell: %w", errors.Join(err, pipe.Close()))
	}
	return &watchdog{process: process, pipe: pipe}, nil
}

// dismiss ends the watchdog without letting it act.
func (w *watchdog) dismiss() {
	_ = w.process.Process.Kill() // It fails if somebody else has killed the process.
	_ = w.process.Wait()         // It reports that kill.
	w.pipe.Close()
}
