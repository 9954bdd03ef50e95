package safefile

import "golang.org/x/sys/unix"

// searchOnly opens a folder that may not be listed. In a container, root may lack the capability to ignore that.
const searchOnly = unix.O_PATH
