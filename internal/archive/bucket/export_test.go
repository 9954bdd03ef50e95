package bucket

// Address returns the URL below which an S3 bucket has its objects.
func Address(b Bucket) string { return b.(*s3).base.String() + b.(*s3).prefix }
