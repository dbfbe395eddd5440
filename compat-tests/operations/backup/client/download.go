// A plain download from S3, with the keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.

package main

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	neturl "net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

type object struct {
	Key  string
	Size int64
}

// It uses no proxy, and keeps a connection for each stream.
var web = &http.Client{
	Timeout:   stallLimit,
	Transport: &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true},
}

// download takes the objects below the prefix, in the order of their numbers, as one byte string. It gets those that
// begin in from..to, discards their data, and prints their bytes and the seconds. Listing them is not timed.
func download() error {
	objects, err := list()
	if err != nil {
		return err
	}
	queue, total, position := make(chan object, len(objects)), int64(0), int64(0)
	for _, object := range objects {
		if *from <= position && position < *to {
			queue <- object
			total += object.Size
		}
		position += object.Size
	}
	close(queue)
	began, results := time.Now(), make(chan error, *streams)
	for range *streams {
		go func() { results <- getAll(queue) }()
	}
	for range *streams {
		if err := <-results; err != nil {
			return err
		}
	}
	fmt.Println(total, time.Since(began).Seconds())
	return nil
}

func getAll(queue <-chan object) error {
	var buffer []byte
	for object := range queue {
		body, err := get("/"+object.Key, nil)
		if err != nil {
			return err
		}
		buffer = slices.Grow(buffer[:0], int(object.Size))[:object.Size]
		_, err = io.ReadFull(body, buffer)
		body.Close()
		if err != nil {
			return fmt.Errorf("%s: %w", object.Key, err)
		}
	}
	return nil
}

func list() ([]object, error) {
	var objects []object
	for query := (neturl.Values{"list-type": {"2"}, "prefix": {*prefix}}); ; {
		body, err := get("", query)
		if err != nil {
			return nil, err
		}
		var page struct {
			Contents    []object
			IsTruncated bool
		}
		err = xml.NewDecoder(body).Decode(&page)
		body.Close()
		if err != nil {
			return nil, err
		}
		objects = append(objects, page.Contents...)
		if !page.IsTruncated || len(page.Contents) == 0 {
			break
		}
		// With its continuation token, SeaweedFS 4.09 ends a recursive listing early.
		query.Set("start-after", objects[len(objects)-1].Key)
	}
	digits, padded := regexp.MustCompile(`\d+`), map[string]string{}
	pad := func(number string) string { return fmt.Sprintf("%020s", number) }
	for _, object := range objects {
		padded[object.Key] = digits.ReplaceAllStringFunc(object.Key, pad)
	}
	slices.SortFunc(objects, func(a, b object) int { return cmp.Compare(padded[a.Key], padded[b.Key]) })
	return objects, nil
}

func get(path string, query neturl.Values) (io.ReadCloser, error) {
	request, err := http.NewRequest("GET", *url+path, nil)
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = query.Encode()
	sign(request)
	response, err := web.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		response.Body.Close()
		return nil, fmt.Errorf("GET %s: %s", request.URL, response.Status)
	}
	return response.Body, nil
}

// sign adds AWS Signature Version 4 to a request without a body.
func sign(request *http.Request) {
	const signed, payload = "host;x-amz-content-sha256;x-amz-date", "UNSIGNED-PAYLOAD"
	now := time.Now().UTC().Format("20060102T150405Z")
	scope := now[:8] + "/us-east-1/s3/aws4_request"
	headers := fmt.Sprintf("host:%s\nx-amz-content-sha256:%s\nx-amz-date:%s\n", request.URL.Host, payload, now)
	lines := []string{"GET", request.URL.EscapedPath(), request.URL.RawQuery, headers, signed, payload}
	canonical := strings.Join(lines, "\n")
	text := fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256([]byte(canonical)))
	signature := []byte("AWS4" + os.Getenv("AWS_SECRET_ACCESS_KEY"))
	for _, part := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, signature)
		mac.Write([]byte(part))
		signature = mac.Sum(nil)
	}
	request.Header.Set("x-amz-date", now)
	request.Header.Set("x-amz-content-sha256", payload)
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		os.Getenv("AWS_ACCESS_KEY_ID"), scope, signed, signature))
}
