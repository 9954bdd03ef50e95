package bucket

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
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

// AccessKey looks for credentials as a bucket does, but gives all requests to transport.
func AccessKey(transport http.RoundTripper) (string, error) {
	chain := &credentialChain{region: "us-east-1"}
	v, err := chain.RetrieveWithCredContext(&credentials.CredContext{Client: &http.Client{Transport: transport}})
	return v.AccessKeyID, err
}
