package storage

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Value logs are memory-mapped. If the kernel reads ahead by megabytes, each value of 16 KiB that is not in memory
// costs megabytes of disk reads. So the kernel's read-ahead is switched off for these files, and it is requested
// instead: for each value when it is read, and for the whole file once a large part of it was read.

// aheadStep is how much is requested at a time. The kernel ignores what exceeds its own limit, which is rarely lower.
const aheadStep = 256 << 10

// readNothingAhead tells the kernel that reads of a mapped file of this process are in random order.
func readNothingAhead(name string) error {
	name, err := filepath.EvalSymlinks(name)
	if err == nil {
		name, err = filepath.Abs(name)
	}
	if err != nil {
		return err
	}

	// Badger does not expose the address of its mapping, so look the file up in the kernel's list of mappings.
	f, err := os.Open("/proc/self/maps")
	if err != nil {
		return err
	}
	defer f.Close()

	for lines := bufio.NewScanner(f); lines.Scan(); {
		if !bytes.HasSuffix(lines.Bytes(), []byte(" "+name)) {
			continue
		}

		var from, to uintptr
		if _, err := fmt.Sscanf(lines.Text(), "%x-%x", &from, &to); err != nil {
			return err
		}
		if _, _, failed := unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_RANDOM); failed != 0 {
			return failed
		}
	}

	return nil
}

// readAhead asks the kernel to read a part of a mapped file. A failure only costs time.
func readAhead(b []byte) {
	page := uintptr(os.Getpagesize())
	if uintptr(len(b)) <= page {
		return
	}

	// madvise needs an address at the start of a page.
	from := uintptr(unsafe.Pointer(&b[0])) &^ (page - 1)
	end := uintptr(unsafe.Pointer(&b[len(b)-1])) + 1
	for ; from < end; from += aheadStep {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, from, min(aheadStep, end-from), unix.MADV_WILLNEED)
	}
}
