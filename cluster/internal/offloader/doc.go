// Package offloader moves old records of tiered topics to the bucket, applies retention to them there, and deletes
// objects that nothing needs any more. It works on the leader, while that is the only writer of its archive. Package
// tier has the formats, and docs/decisions/0850 the reasons.
//
//   - Disks drop records only through a command, which follows the upload and a read of the whole object.
//   - Nothing is uploaded or deleted in a bucket without the marker, or after another cluster has taken over.
//   - Only a sweep deletes. It deletes an object only if a committed mark did not lead to it, the current state does
//     not, and the archive has no base from before that mark.
package offloader
