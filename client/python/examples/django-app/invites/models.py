from django.db import models


class Invitation(models.Model):
    email: "models.EmailField[str, str]" = models.EmailField(unique=True)
