package storetest

import (
	"net/http"
	"strings"
)

// operations identifies the S3 operations. The first match counts.
var operations = []struct {
	method    string
	onObject  bool
	parameter string
	name      string
}{
	{http.MethodGet, false, "location", "GetBucketLocation"},
	{http.MethodGet, false, "versioning", "GetBucketVersioning"},
	{http.MethodGet, false, "lifecycle", "GetBucketLifecycleConfiguration"},
	{http.MethodGet, false, "object-lock", "GetObjectLockConfiguration"},
	{http.MethodGet, false, "versions", "ListObjectVersions"},
	{http.MethodGet, false, "uploads", "ListMultipartUploads"},
	{http.MethodGet, false, "list-type", "ListObjectsV2"},
	{http.MethodGet, false, "", "ListObjects"},
	{http.MethodHead, false, "", "HeadBucket"},
	{http.MethodPost, false, "delete", "DeleteObjects"},
	{http.MethodGet, true, "uploadId", "ListParts"},
	{http.MethodGet, true, "retention", "GetObjectRetention"},
	{http.MethodGet, true, "", "GetObject"},
	{http.MethodHead, true, "", "HeadObject"},
	{http.MethodPut, true, "uploadId", "UploadPart"},
	{http.MethodPut, true, "retention", "PutObjectRetention"},
	{http.MethodPut, true, "", "PutObject"},
	{http.MethodPost, true, "uploads", "CreateMultipartUpload"},
	{http.MethodPost, true, "uploadId", "CompleteMultipartUpload"},
	{http.MethodDelete, true, "uploadId", "AbortMultipartUpload"},
	{http.MethodDelete, true, "", "DeleteObject"},
}

// operation returns the name of a request in the S3 API, or "Other".
func operation(r *http.Request, key string) string {
	for _, op := range operations {
		if op.method != r.Method || op.onObject != (key != "") || op.parameter != "" && !r.URL.Query().Has(op.parameter) {
			continue
		}
		if r.Header.Get("X-Amz-Copy-Source") != "" {
			return strings.NewReplacer("PutObject", "CopyObject", "UploadPart", "UploadPartCopy").Replace(op.name)
		}
		return op.name
	}
	return "Other"
}
