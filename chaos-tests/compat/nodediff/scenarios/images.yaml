# pkg/kubelet/images
a first pull: {sample: true, container: {image: $REPO/a:1}}
no tag: {container: {image: $REPO/a}}
always pulls at a restart:
  container: {image: $REPO/a:1, imagePullPolicy: Always}
  then: [{sh: kill -USR1 $c, until: [restartCount=1, ready]}]
never pulls: {container: {image: $REPO/a:1, imagePullPolicy: Never}, until: ErrImageNeverPull, show: [Pod/p/log]}
an invalid name: {container: {image: $REPO/Upper:1}, until: InvalidImageName}
a missing image is corrected:
  container: {image: $REPO/missing:1}
  passing: true
  until: ImagePullBackOff
  then: [{patch: {Pod: {spec: {containers: [{name: c, image: $REPO/a:1}]}}}}]
a pull secret:
  create: &secret
    Secret:
      type: kubernetes.io/dockerconfigjson
      stringData: {.dockerconfigjson: '{"auths": {"localhost:5000": {"username": "user", "password": "right"}}}'}
  container: &private {image: $REPO/private:1}
  spec: {imagePullSecrets: [{name: o}]}
a second pull secret:
  create:
    <<: *secret
    Secret/old: {type: kubernetes.io/dockercfg, stringData: {.dockercfg: '{"localhost:5000": {"username": "user", "password": "old"}}'}}
  container: *private
  spec: {imagePullSecrets: [{name: old}, {name: o}]}
a missing pull secret: {container: {image: $REPO/a:1}, spec: {imagePullSecrets: [{name: o}]}}
a private image needs its secret:
  create: *secret
  container: *private
  spec: {imagePullSecrets: [{name: o}]}
  then: [{pod: q, container: {<<: *private, imagePullPolicy: Never}, until: ErrImageNeverPull}]
