// Package offloader moves old records of tiered topics to the bucket, applies retention to them there, and deletes
// objects that nothing needs any more. It works on the leader, while that is the only writer of its archive. Package
// tier has the formats, and docs/decisions/0850 the reasons.
//
//   - Disks drop records only through a command, which follows the upload and a read of the whole object.
//   - Nothing is uploaded or deleted in a bucket without the marker.
//   - Nothing is deleted after another cluster has taken over, or after a copy of this one has used the bucket.
//   - Only a sweep deletes. It deletes an object only if a committed mark did not lead to it, the current state does
//     not, and the archive has no base from before that mark.
//
// Its tests need an archive, so they are the files offload*_test.go of package archiver.
package offloader
