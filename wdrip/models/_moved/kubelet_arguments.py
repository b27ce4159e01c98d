from wdrip.models.config.kubelet_arguments import *
