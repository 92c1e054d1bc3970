// A webhook in the style of the controller-runtime examples. It uses a typed Pod, and computes its patch as the diff of
// two JSON documents.
//
// The arguments are the port, the certificate directory, and the file that contains the additions.
package main

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

// additions is what dkron-ha adds to the benchmark's pod. It is read once, at startup.
type additions struct {
	Volumes        []corev1.Volume                   `json:"volumes"`
	InitContainers []corev1.Container                `json:"initContainers"`
	Mounts         []corev1.VolumeMount              `json:"volumeMounts"`
	Command        []string                          `json:"command"`
	Env            []corev1.EnvVar                   `json:"env"`
	Probe          corev1.HTTPGetAction              `json:"httpGet"`
	Spread         []corev1.TopologySpreadConstraint `json:"topologySpreadConstraints"`
	Status         string                            `json:"status"`
}

type mutator struct {
	decoder   admission.Decoder
	additions additions
}

func (m *mutator) Handle(_ context.Context, req admission.Request) admission.Response {
	pod := &corev1.Pod{}
	if err := m.decoder.Decode(req, pod); err != nil {
		return admission.Errored(http.StatusBadRequest, err)
	}
	for i := range pod.Spec.Containers {
		container := &pod.Spec.Containers[i]
		if container.Name != "dkron" {
			continue
		}
		container.Command = m.additions.Command
		container.Env = append(container.Env, m.additions.Env...)
		container.VolumeMounts = append(container.VolumeMounts, m.additions.Mounts...)
		if container.ReadinessProbe != nil {
			probe := m.additions.Probe
			container.ReadinessProbe.HTTPGet = &probe
		}
	}
	pod.Spec.Volumes = append(pod.Spec.Volumes, m.additions.Volumes...)
	pod.Spec.InitContainers = append(pod.Spec.InitContainers, m.additions.InitContainers...)
	pod.Spec.TopologySpreadConstraints = append(pod.Spec.TopologySpreadConstraints, m.additions.Spread...)
	if pod.Annotations == nil {
		pod.Annotations = map[string]string{}
	}
	pod.Annotations["dkron-ha.io/status"] = m.additions.Status
	marshaled, err := json.Marshal(pod)
	if err != nil {
		return admission.Errored(http.StatusInternalServerError, err)
	}
	return admission.PatchResponseFromRaw(req.Object.Raw, marshaled)
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	port, err := strconv.Atoi(os.Args[1])
	must(err)
	ctrl.SetLogger(zap.New())
	m := &mutator{}
	text, err := os.ReadFile(os.Args[3])
	must(err)
	must(json.Unmarshal(text, &m.additions))
	scheme := runtime.NewScheme()
	must(clientgoscheme.AddToScheme(scheme))
	m.decoder = admission.NewDecoder(scheme)
	server := webhook.NewServer(webhook.Options{Host: "127.0.0.1", Port: port, CertDir: os.Args[2]})
	server.Register("/mutate", &webhook.Admission{Handler: m})
	must(server.Start(ctrl.SetupSignalHandler()))
}
