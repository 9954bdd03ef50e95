package bucket

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// S3 takes requests from a client whose clock differs by up to 15 minutes.
const clockSkewMax = 15 * time.Minute

// meansNoLock reports whether an error says that the store, the bucket or the object has no lock. Status 400 alone
// does not, because an expired token has it too.
func meansNoLock(err error) bool {
	switch r := minio.ToErrorResponse(err); r.StatusCode {
	case http.StatusBadRequest:
		return r.Code == "InvalidRequest" || r.Code == "InvalidArgument" || strings.Contains(r.Code, "ObjectLock")
	case http.StatusNotFound:
		return r.Code != minio.NoSuchBucket
	default:
		return r.StatusCode == http.StatusMethodNotAllowed || r.StatusCode == http.StatusNotImplemented
	}
}

// isLocked reports whether a version has a retention or a legal hold. S3 has no error code for a deletion that object
// lock refuses, and each store has its own words for it.
func (s *s3) isLocked(ctx context.Context, key, version string, stored time.Time) bool {
	_, until, err := s.client.GetObjectRetention(ctx, s.bucket, key, version)
	if err == nil && until == nil || meansNoLock(err) {
		// Some stores, such as versitygw, enforce the bucket's default retention without noting it at the object.
		until = s.endOfDefaultRetention(ctx, stored)
	}
	if until != nil && time.Since(*until) < clockSkewMax {
		return true
	}

	hold, err := s.client.GetObjectLegalHold(ctx, s.bucket, key, minio.GetObjectLegalHoldOptions{VersionID: version})
	return err == nil && hold != nil && *hold == minio.LegalHoldEnabled
}

// endOfDefaultRetention returns until when the bucket locks an object that was stored at a time. It returns nil if the
// bucket has no default retention, or does not tell.
func (s *s3) endOfDefaultRetention(ctx context.Context, stored time.Time) *time.Time {
	_, _, validity, unit, err := s.client.GetObjectLockConfig(ctx, s.bucket)
	if err != nil || validity == nil {
		return nil
	}

	return new(addValidity(stored, *validity, *unit))
}

func addValidity(t time.Time, validity uint, unit minio.ValidityUnit) time.Time {
	if unit == minio.Years {
		return t.AddDate(int(validity), 0, 0)
	}

	return t.AddDate(0, 0, int(validity))
}

// ExtendLocks implements Locker. It extends a lock that is too short by almost twice the spare time, so that many
// later calls only have to read it.
func (s *s3) ExtendLocks(ctx context.Context, names []string, spare time.Duration) error {
	return orInterruption(ctx, s.extendLocks(ctx, names, spare))
}

func (s *s3) extendLocks(ctx context.Context, names []string, spare time.Duration) error {
	_, mode, validity, unit, err := s.client.GetObjectLockConfig(ctx, s.bucket)
	switch {
	case meansNoLock(err), err == nil && (mode == nil || validity == nil):
		return nil // the store has no object lock, or the bucket has no default retention
	case err != nil:
		return fmt.Errorf("ask for object lock, which needs s3:GetBucketObjectLockConfiguration: %w", s.explain(err))
	}

	// A policy may limit locks to twice the spare time, by the store's clock. UTC has no days of 25 hours.
	needed := addValidity(time.Now().UTC().Add(spare), *validity, *unit)
	extended := needed.Add(max(spare-clockSkewMax, time.Second)).Truncate(time.Second)

	for _, name := range names {
		err := s.extendLock(ctx, s.prefix+name, mode, needed, extended)
		if err != nil && !s.isMissing(ctx, s.prefix+name, err) {
			return fmt.Errorf("extend the lock of %s, which needs s3:GetObjectRetention and s3:PutObjectRetention: %w", name,
				s.explain(err))
		}
	}

	return nil
}

// extendLock locks an object until extended, unless its lock lasts until needed.
func (s *s3) extendLock(ctx context.Context, key string, mode *minio.RetentionMode, needed, extended time.Time) error {
	ownMode, until, err := s.client.GetObjectRetention(ctx, s.bucket, key, "")
	if err != nil && !meansNoLock(err) || until != nil && !until.Before(needed) {
		return err
	}

	// An object keeps its own mode (governance or compliance), if it has one.
	if ownMode != nil && ownMode.IsValid() {
		mode = ownMode
	}
	refusal := s.client.PutObjectRetention(ctx, s.bucket, key,
		minio.PutObjectRetentionOptions{Mode: mode, RetainUntilDate: &extended})
	if status(refusal) == 0 {
		return refusal
	}

	// A lock cannot be shortened, so the store also refuses if another node has just chosen a later date.
	_, until, err = s.client.GetObjectRetention(ctx, s.bucket, key, "")
	if err == nil && until != nil && !until.Before(needed) {
		return nil
	}
	return refusal
}

// isMissing reports whether a request has failed because its object does not exist. The error alone does not always
// tell: SeaweedFS lets a request for the lock of a missing object time out.
func (s *s3) isMissing(ctx context.Context, key string, failure error) bool {
	if minio.ToErrorResponse(failure).Code == minio.NoSuchKey {
		return true
	}

	_, err := s.stat(ctx, key)
	return status(err) == http.StatusNotFound
}
