package launch

import "syscall"

// attributes makes the kernel kill the child when its parent ends, so that a killed demo or test leaves nothing behind.
func attributes(ownGroup bool) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: ownGroup}
}
