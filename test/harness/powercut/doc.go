// Package powercut simulates power cuts of a broker and checks its data. It is for tests.
//
// The broker is a real process with its data folder on an ext4 file system in an image file,
// behind a loop device. A client publishes to it over mutual TLS and keeps a journal of what was
// acknowledged, outside the image. At some moment the process is stopped with SIGSTOP and the image
// file is copied as it is: what the file system had only in memory is not in the copy, just as it
// would not be on the disk after a power cut. A second broker starts on the copy. It must have every record of
// the journal, unchanged, in order and without gaps, and it must accept new records. After every second cut the copy
// replaces the disk, so that disks are cut repeatedly. Otherwise the first broker continues, or is killed and
// restarted.
//
// A moment is either random or the n-th time that the process reaches a named failpoint
// (internal/failpoint). The names come from the caller; the process must be a test binary then, since no
// other reads them.
//
// Cluster does the same with three brokers, each on its own image. They lose power within 50 ms and restart. Each
// must then have every acknowledged record.
//
// # By hand
//
// As root, with mkfs.ext4 (e2fsprogs):
//
//	make build
//	go run ./test/harness/powercut/cmd/powercut -binary bin/waxwing -cuts 20
//
// and at failpoints, with a program that knows them:
//
//	go test -c -o bin/waxwing.test ./test/e2e
//	go run ./test/harness/powercut/cmd/powercut -binary bin/waxwing.test -env WAXWING_TEST_PROGRAM=1 \
//		-cuts 40 -point raft.append@60 -point fsm.apply@60 -first-start node.rename
//
// The same runs as a test: `WAXWING_SUITE=full go test -run 'PowerCut|InterruptedBootstrap' ./test/e2e`.
//
// # What it does not do
//
// Every write that reached the device is in the copy: a drive that loses or reorders what it took
// before a flush is not simulated. A system call is in the copy whole or not at all, as the stop waits for those
// that are under way: torn writes need a test of their own.
//
// A harness that is killed leaves its mounts behind: unmount what /proc/mounts shows below a folder
// named powercut-*; the loop devices are released automatically.
//
// This package is not part of the stable API, and may change in any release.
package powercut
