# Uploads the job backup of the StatefulSet `dkron` to an S3 bucket every night. docs/jobs.md explains it.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: dkron-export
spec:
  schedule: 17 3 * * *
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            seccompProfile: {type: RuntimeDefault}
          containers:
          - name: upload
            image: curlimages/curl:8.11.1
            command: [sh, -c]
            args:
            - >-
              curl --fail --silent --show-error --upload-file /backup/dkron_latest.json.gz
              --user "$ACCESS_KEY_ID:$SECRET_ACCESS_KEY" --aws-sigv4 "aws:amz:$REGION:s3"
              --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$URL/dkron-`date +%F`.json.gz"
            envFrom:
            - secretRef: {name: dkron-export}
            resources:
              requests: {cpu: 10m, memory: 32Mi}
              limits: {memory: 32Mi}
            securityContext:
              allowPrivilegeEscalation: false
              capabilities: {drop: [ALL]}
            volumeMounts:
            - {name: backup, mountPath: /backup}
          volumes:
          - name: backup
            secret: {secretName: dkron-ha-jobs}
