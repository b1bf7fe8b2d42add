package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"time"
)

// garage is a client for Garage's key-value API, K2V.
type garage struct{ httpNode }

// bench/peers/garage.ts imports this key into the cluster.
const (
	keyID     = "GK000000000000000000000000"
	secretKey = "0000000000000000000000000000000000000000000000000000000000000000"
)

func openGarage(endpoint string, connections int) (store, error) {
	return garage{newHTTPNode(endpoint, connections)}, nil
}

func (s garage) put(ctx context.Context, key string, value []byte) error {
	_, err := s.call(ctx, http.MethodPut, key, value)
	return err
}

func (s garage) get(ctx context.Context, key string) ([]byte, error) {
	return s.call(ctx, http.MethodGet, key, nil)
}

// Keys are spread over 100 partitions, because Garage places a whole partition on the same nodes.
func (s garage) call(ctx context.Context, method, key string, body []byte) ([]byte, error) {
	path := fmt.Sprintf("/bench/%02d", sha256.Sum256([]byte(key))[0]%100)
	query := "sort_key=" + key
	request, err := s.request(ctx, method, path+"?"+query, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/octet-stream")
	sign(request, path, query, body)
	received, _, err := s.send(request)
	return received, err
}

// Signs the request with AWS Signature Version 4.
func sign(request *http.Request, path, query string, body []byte) {
	now := time.Now().UTC()
	date, day := now.Format("20060102T150405Z"), now.Format("20060102")
	scope := day + "/garage/k2v/aws4_request"
	content := hexSum(body)
	const signed = "host;x-amz-content-sha256;x-amz-date"
	canonical := fmt.Sprintf("%s\n%s\n%s\nhost:%s\nx-amz-content-sha256:%s\nx-amz-date:%s\n\n%s\n%s",
		request.Method, path, query, request.URL.Host, content, date, signed, content)
	key := []byte("AWS4" + secretKey)
	for _, part := range []string{day, "garage", "k2v", "aws4_request"} {
		key = mac(key, part)
	}
	signature := mac(key, "AWS4-HMAC-SHA256\n"+date+"\n"+scope+"\n"+hexSum([]byte(canonical)))
	request.Header.Set("X-Amz-Date", date)
	request.Header.Set("X-Amz-Content-Sha256", content)
	request.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x",
		keyID, scope, signed, signature))
}

func hexSum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func mac(key []byte, text string) []byte {
	hash := hmac.New(sha256.New, key)
	hash.Write([]byte(text))
	return hash.Sum(nil)
}
