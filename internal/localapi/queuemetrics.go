package localapi

import _ "github.com/holdfast-dev/holdfast/internal/localapi/queuemetrics" // sets the provider of the workqueue_* metrics
