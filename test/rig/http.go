package rig

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Call makes an HTTP request. It keeps no connection, since the server may be killed next.
func Call(ctx context.Context, limit time.Duration, method, url, body string) (status int, answer string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close() //nolint:errcheck // only read
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

// Metrics parses the body of /metrics. Of a metric with labels it returns the sum.
func Metrics(body string) map[string]float64 {
	metrics := map[string]float64{}
	for line := range strings.SplitSeq(body, "\n") {
		value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if end := strings.IndexAny(line, " {"); err == nil && end > 0 && line[0] != '#' {
			metrics[line[:end]] += value
		}
	}
	return metrics
}

// Series parses the body of /metrics. A key is a metric's name with its labels, as the body has them.
func Series(body string) map[string]float64 {
	series := map[string]float64{}
	for line := range strings.SplitSeq(body, "\n") {
		space := strings.LastIndexByte(line, ' ')
		if value, err := strconv.ParseFloat(line[space+1:], 64); err == nil && space > 0 && line[0] != '#' {
			series[line[:space]] = value
		}
	}
	return series
}
