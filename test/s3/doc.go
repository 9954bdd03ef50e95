// Package s3 tests the archive and the tier against real S3 servers, which run as processes: versitygw, which it
// compiles, or with -seaweedfs that one. Amazon's policies and overload come from test/harness/s3test. It is a module
// of its own, so that the server stays out of the broker's dependencies. `make s3` runs the tests with both, and these
// are the benchmarks:
//
//	go test -C test/s3 -run '^$' -bench PublishWithArchive -benchtime 5x
//	go test -C test/s3 -run '^$' -bench BenchmarkRestore -benchtime 1x -timeout 1h -args -restore-bytes 5000000000
//	go test -C test/s3 -run '^$' -bench TopicRestore -benchtime 3x -timeout 1h
//
// This package is not part of the stable API, and may change in any release.
package s3
