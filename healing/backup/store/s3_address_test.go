package store

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"resilver/config"
)

// unsent records the addresses of requests instead of sending them.
type unsent struct{ urls []string }

func (u *unsent) RoundTrip(r *http.Request) (*http.Response, error) {
	u.urls = append(u.urls, r.URL.String())
	return nil, permanentError("not sent")
}

// Alibaba OSS refuses a bucket in the path, and most self-hosted servers have no host name for it.
func TestBucketIsAddressedAsTheProviderRequires(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	for endpoint, want := range map[string]string{
		"https://oss-cn-hongkong.aliyuncs.com": "https://backups.oss-cn-hongkong.aliyuncs.com/",
		"https://s3.example.net":               "https://s3.example.net/backups/",
	} {
		for _, region := range []string{"", "cn-hongkong"} {
			s, err := newS3("backups", "orders", config.S3{Endpoint: endpoint, Region: region})
			must(t, err)
			requests := new(unsent)
			s.transport.RoundTripper = requests

			_, err = s.client.StatObject(t.Context(), s.bucket, "orders/a", minio.StatObjectOptions{})
			if !errors.Is(err, permanentError("not sent")) || len(requests.urls) != 1 || !strings.HasPrefix(requests.urls[0], want) {
				t.Errorf("%s in region %q: %v, %v", endpoint, region, requests.urls, err)
			}
		}
	}
}
