// Package s3test is an S3 server in memory that enforces an IAM policy and object lock as Amazon documents them. The
// real servers in test/s3 lack the condition keys that the policy in docs/operations/backup.md uses.
//
// This package is not part of the stable API, and may change in any release.
package s3test
