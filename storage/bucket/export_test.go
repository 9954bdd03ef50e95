package bucket

import (
	"context"
	"strings"
	"time"
)

// Address returns the URL below which an S3 bucket has its objects. It needs credentials.
func Address(b Bucket) string {
	s := b.(*s3)
	u, err := s.client.PresignedGetObject(context.Background(), s.bucket, s.prefix+"NAME", time.Minute, nil)
	if err != nil {
		return err.Error()
	}
	address, _, _ := strings.Cut(u.String(), "NAME")
	return address
}
