package shell

import (
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// signalSession signals each process group of a session once, because programs such as timeout make their own. It
// fails if there is none. Without /proc, it reaches only the group of the session's leader.
func signalSession(session int, signal syscall.Signal) error {
	result := syscall.Kill(-session, signal)
	signaled := map[int]bool{session: true}

	entries, _ := os.ReadDir("/proc") // Only Linux has it.
	for _, entry := range entries {
		group, ok := groupInSession(entry.Name(), session)
		if !ok || signaled[group] {
			continue
		}

		signaled[group] = true
		err := syscall.Kill(-group, signal)
		if err == nil {
			result = nil
		}
	}
	return result
}

// groupInSession returns the process group of an entry of /proc, if that is a process of the session.
func groupInSession(entry string, session int) (group int, ok bool) {
	pid, err := strconv.Atoi(entry)
	if err != nil {
		return 0, false
	}

	actual, err := unix.Getsid(pid)
	if err != nil || actual != session {
		return 0, false
	}

	group, err = unix.Getpgid(pid)
	return group, err == nil && group > 1
}

func sessionExists(session int) bool { return signalSession(session, 0) == nil }
