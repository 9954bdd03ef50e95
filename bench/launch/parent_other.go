//go:build !linux

package launch

import "syscall"

// attributes sets only the process group: only Linux can kill a child when its parent ends.
func attributes(ownGroup bool) *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: ownGroup} }
